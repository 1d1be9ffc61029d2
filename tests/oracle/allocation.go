package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	v1 "k8s.io/api/core/v1"
	resourceapi "k8s.io/api/resource/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	dracel "k8s.io/dynamic-resource-allocation/cel"
	"k8s.io/dynamic-resource-allocation/structured"
)

// cluster is what an allocator knows, as objects of the API.
type cluster struct {
	Node    v1.Node                      `json:"node"`
	Slices  []*resourceapi.ResourceSlice `json:"slices"`
	Classes classes                      `json:"classes"`
	// Claims gets devices; Allocated has them already.
	Claims    []*resourceapi.ResourceClaim `json:"claims"`
	Allocated []resourceapi.ResourceClaim  `json:"allocated"`
	Features  structured.Features          `json:"features"`
	// Rounds is how often to allocate, for the time that it takes.
	Rounds int `json:"rounds"`
}

type classes []*resourceapi.DeviceClass

func (c classes) List() ([]*resourceapi.DeviceClass, error) { return c, nil }

func (c classes) Get(name string) (*resourceapi.DeviceClass, error) {
	for _, class := range c {
		if class.Name == name {
			return class, nil
		}
	}
	return nil, fmt.Errorf("no DeviceClass %s", name)
}

// allocate tells which devices the claims get on the node.
func allocate(c cluster) reply {
	cache := dracel.NewCache(10, dracel.Features{
		EnableConsumableCapacity: c.Features.ConsumableCapacity,
		EnableListTypeAttributes: c.Features.ListTypeAttributes,
	})
	state := inUse(c.Allocated, c.Features.ConsumableCapacity)
	start := time.Now()
	result := allocateOnce(c, state, cache)
	seconds := time.Since(start).Seconds()
	if c.Rounds > 1 && seconds < 0.1 {
		start = time.Now()
		for range c.Rounds {
			allocateOnce(c, state, cache)
		}
		seconds = time.Since(start).Seconds() / float64(c.Rounds)
	}
	if c.Rounds > 0 {
		result["seconds"] = seconds
	}
	return result
}

func allocateOnce(c cluster, state structured.AllocatedState, cache *dracel.Cache) reply {
	ctx, cancel := context.WithTimeout(context.Background(), deadline)
	defer cancel()
	allocator, err := structured.NewAllocator(ctx, c.Features, state, c.Classes, c.Slices, cache)
	if err != nil {
		return reply{"allocationError": err.Error()}
	}
	results, err := allocator.Allocate(ctx, &c.Node, c.Claims)
	switch {
	case err != nil && ctx.Err() != nil:
		return reply{"timedOut": true}
	case err != nil:
		return reply{"allocationError": err.Error(), "onNode": errors.Is(err, structured.ErrFailedAllocationOnNode)}
	case results == nil:
		return reply{"fits": false}
	}
	return reply{"fits": true, "allocations": results}
}

// inUse has the devices and amounts in the allocations of claims, as the scheduler counts them.
func inUse(claims []resourceapi.ResourceClaim, shares bool) structured.AllocatedState {
	state := structured.AllocatedState{
		AllocatedDevices:         sets.New[structured.DeviceID](),
		AllocatedSharedDeviceIDs: sets.New[structured.SharedDeviceID](),
		AggregatedCapacity:       structured.NewConsumedCapacityCollection(),
	}
	for _, claim := range claims {
		for _, result := range claim.Status.Allocation.Devices.Results {
			id := structured.MakeDeviceID(result.Driver, result.Pool, result.Device)
			switch {
			case result.AdminAccess != nil && *result.AdminAccess:
			case result.ShareID == nil || !shares:
				state.AllocatedDevices.Insert(id)
			default:
				state.AllocatedSharedDeviceIDs.Insert(structured.MakeSharedDeviceID(id, result.ShareID))
				if result.ConsumedCapacity != nil {
					state.AggregatedCapacity.Insert(structured.NewDeviceConsumedCapacity(id, result.ConsumedCapacity))
				}
			}
		}
	}
	return state
}
