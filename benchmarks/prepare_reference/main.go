// Command prepare_reference is a DRA driver on upstream's kubeletplugin, or with -call a kubelet that
// measures a driver.
//
// The driver does the durable work of dra-driver: for each claim a record that is synced with its
// folder, and a CDI file. It refuses a device that another claim has. It leaves out: a record before
// the device is prepared, checksums, locks against another instance, checks of the CDI file, a log
// line for each claim, and recovery.
//
// Settings: calls are not serialized, no client-side limit on requests, protobuf.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"os/signal"
	"path/filepath"
	"sync"
	"syscall"

	resource "k8s.io/api/resource/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/clientcmd"
	"k8s.io/dynamic-resource-allocation/kubeletplugin"
	"k8s.io/dynamic-resource-allocation/resourceslice"
)

var (
	kubeconfig = flag.String("kubeconfig", "", "credentials")
	node       = flag.String("node-name", "", "name of the Node")
	name       = flag.String("driver-name", "gpu.example.com", "name of the driver")
	root       = flag.String("kubelet-root", "", "folder of the kubelet")
	cdi        = flag.String("cdi-dir", "", "folder for CDI files")
	count      = flag.Int("count", 8, "number of published devices, at most 128")
	socket     = flag.String("call", "", "call the driver at this socket, see kubelet.go")
)

func main() {
	flag.Parse()
	if *socket != "" {
		call(*socket)
		return
	}
	config, err := clientcmd.BuildConfigFromFlags("", *kubeconfig)
	must(err)
	config.QPS = -1
	config.DisableCompression = true
	config.ContentType = "application/vnd.kubernetes.protobuf"
	folder, registry := filepath.Join(*root, "plugins", *name), filepath.Join(*root, "plugins_registry")
	for _, path := range []string{folder, registry, *cdi} {
		must(os.MkdirAll(path, 0o750))
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	helper, err := kubeletplugin.Start(ctx, &driver{folder: folder},
		kubeletplugin.DriverName(*name),
		kubeletplugin.NodeName(*node),
		kubeletplugin.KubeClient(kubernetes.NewForConfigOrDie(config)),
		kubeletplugin.PluginDataDirectoryPath(folder),
		kubeletplugin.RegistrarDirectoryPath(registry),
		kubeletplugin.Serialize(false),
		kubeletplugin.HealthService(false),
	)
	must(err)
	defer helper.Stop()
	devices := make([]resource.Device, *count)
	for i := range devices {
		devices[i].Name = fmt.Sprintf("gpu-%d", i)
	}
	pools := map[string]resourceslice.Pool{*node: {Slices: []resourceslice.Slice{{Devices: devices}}}}
	must(helper.PublishResources(ctx, resourceslice.DriverResources{Pools: pools}))
	<-ctx.Done()
}

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

type object = map[string]any

type driver struct {
	folder  string
	holders sync.Map // device name -> claim UID
	devices sync.Map // claim UID -> []kubeletplugin.Device
}

func (d *driver) PrepareResourceClaims(_ context.Context, claims []*resource.ResourceClaim) (map[types.UID]kubeletplugin.PrepareResult, error) {
	results := map[types.UID]kubeletplugin.PrepareResult{}
	for _, claim := range claims {
		devices, err := d.prepare(claim)
		results[claim.UID] = kubeletplugin.PrepareResult{Devices: devices, Err: err}
	}
	return results, nil
}

func (d *driver) prepare(claim *resource.ResourceClaim) (devices []kubeletplugin.Device, err error) {
	kind := "k8s." + *name + "/claim"
	var entries []object
	for _, result := range claim.Status.Allocation.Devices.Results {
		if holder, _ := d.holders.LoadOrStore(result.Device, claim.UID); holder != claim.UID {
			return nil, fmt.Errorf("device %s is in use by claim %s", result.Device, holder)
		}
		id := fmt.Sprintf("%s-%s", claim.UID, result.Device)
		entries = append(entries, object{"name": id, "containerEdits": object{"env": []string{"GPU=" + result.Device}}})
		devices = append(devices, kubeletplugin.Device{
			Requests: []string{result.Request}, PoolName: result.Pool, DeviceName: result.Device, CDIDeviceIDs: []string{kind + "=" + id},
		})
	}
	d.devices.Store(claim.UID, devices)
	spec := object{"cdiVersion": "0.6.0", "kind": kind, "devices": entries}
	return devices, errors.Join(
		write(file(*cdi, claim.UID), spec, false),
		write(file(d.folder, claim.UID), object{"claim": claim, "cdi": spec}, true),
		syncFolder(d.folder),
	)
}

func (d *driver) UnprepareResourceClaims(_ context.Context, claims []kubeletplugin.NamespacedObject) (map[types.UID]error, error) {
	results := map[types.UID]error{}
	for _, claim := range claims {
		results[claim.UID] = nil
		if devices, known := d.devices.LoadAndDelete(claim.UID); known {
			results[claim.UID] = errors.Join(os.Remove(file(*cdi, claim.UID)), os.Remove(file(d.folder, claim.UID)), syncFolder(d.folder))
			for _, device := range devices.([]kubeletplugin.Device) {
				d.holders.Delete(device.DeviceName)
			}
		}
	}
	return results, nil
}

func (d *driver) HandleError(_ context.Context, err error, message string) {
	log.Print(message, ": ", err)
}

func (d *driver) WatchHealthStatus(context.Context, chan<- kubeletplugin.DeviceHealthReport) error {
	return errors.ErrUnsupported
}

func file(folder string, uid types.UID) string {
	return filepath.Join(folder, string(uid)+".json")
}

func write(path string, value any, durable bool) error {
	temporary, err := os.Create(path + ".tmp")
	if err != nil {
		return err
	}
	defer temporary.Close()
	if err = json.NewEncoder(temporary).Encode(value); err == nil && durable {
		err = temporary.Sync()
	}
	if err != nil {
		return err
	}
	return os.Rename(temporary.Name(), path)
}

func syncFolder(path string) error {
	folder, err := os.Open(path)
	if err != nil {
		return err
	}
	defer folder.Close()
	return folder.Sync()
}
