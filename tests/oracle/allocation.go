package main

import (
	"context"
	"fmt"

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
	ctx, cancel := context.WithTimeout(context.Background(), deadline)
	defer cancel()
	cache := dracel.NewCache(10, dracel.Features{
		EnableConsumableCapacity: c.Features.ConsumableCapacity,
		EnableListTypeAttributes: c.Features.ListTypeAttributes,
	})
	allocator, err := structured.NewAllocator(ctx, c.Features, inUse(c.Allocated), c.Classes, c.Slices, cache)
	if err != nil {
		return reply{"allocationError": err.Error()}
	}
	results, err := allocator.Allocate(ctx, &c.Node, c.Claims)
	if err != nil {
		return reply{"allocationError": err.Error()}
	}
	if results == nil {
		return reply{"fits": false}
	}
	return reply{"fits": true, "allocations": results}
}

// inUse has the devices and amounts in the allocations of claims, as the scheduler counts them.
func inUse(claims []resourceapi.ResourceClaim) structured.AllocatedState {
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
			case result.ShareID == nil:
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
