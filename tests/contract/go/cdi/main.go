// Command cdi reads CDI files with the library of containerd and CRI-O. It prints the declared and
// the lowest possible cdiVersion of each file, or fails.
package main

import (
	"fmt"
	"log"
	"os"

	"tags.cncf.io/container-device-interface/pkg/cdi"
	specs "tags.cncf.io/container-device-interface/specs-go"
)

func main() {
	for _, path := range os.Args[1:] {
		spec, err := cdi.ReadSpec(path, 0)
		if err != nil {
			log.Fatal(err)
		}
		lowest, err := specs.MinimumRequiredVersion(spec.Spec)
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(spec.Version, lowest)
	}
}
