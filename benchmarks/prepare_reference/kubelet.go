package main

import (
	"context"
	"encoding/json"
	"log"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	dra "k8s.io/kubelet/pkg/apis/dra/v1"
)

// call reads {"verb": "prepare", "callers": 16, "claims": [[namespace, name, UID], …]}, makes one
// call for each claim over one connection, and prints {"p50": milliseconds, "rate": calls a second}.
func call(socket string) {
	var job struct {
		Verb    string
		Callers int
		Claims  [][3]string
	}
	must(json.NewDecoder(os.Stdin).Decode(&job))
	connection, err := grpc.NewClient("unix:"+socket, grpc.WithTransportCredentials(insecure.NewCredentials()))
	must(err)
	client := dra.NewDRAPluginClient(connection)
	times := make([]float64, len(job.Claims))
	var next atomic.Int64
	var callers sync.WaitGroup
	begun := time.Now()
	for range job.Callers {
		callers.Go(func() {
			for i := int(next.Add(1)) - 1; i < len(times); i = int(next.Add(1)) - 1 {
				claim, sent := job.Claims[i], time.Now()
				if failure := send(client, job.Verb, &dra.Claim{Namespace: claim[0], Name: claim[1], Uid: claim[2]}); failure != "" {
					log.Fatal(failure)
				}
				times[i] = time.Since(sent).Seconds() * 1e3
			}
		})
	}
	callers.Wait()
	rate := float64(len(times)) / time.Since(begun).Seconds()
	slices.Sort(times)
	must(json.NewEncoder(os.Stdout).Encode(object{"p50": times[len(times)/2], "rate": rate}))
}

func send(client dra.DRAPluginClient, verb string, claim *dra.Claim) string {
	ctx, cancel := context.WithTimeout(context.Background(), 45*time.Second)
	defer cancel()
	if verb == "prepare" {
		answer, err := client.NodePrepareResources(ctx, &dra.NodePrepareResourcesRequest{Claims: []*dra.Claim{claim}})
		must(err)
		return answer.Claims[claim.Uid].Error
	}
	answer, err := client.NodeUnprepareResources(ctx, &dra.NodeUnprepareResourcesRequest{Claims: []*dra.Claim{claim}})
	must(err)
	return answer.Claims[claim.Uid].Error
}
