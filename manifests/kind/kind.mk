# The driver in a kind cluster; included by the Makefile. See manifests/kind/README.md.
#
#   KIND_CLUSTER=dragoman   KIND_IMAGE=kindest/node:v1.37.0   EXAMPLE=two-pods   CONTAINER_TOOL=podman

export KIND_CLUSTER KIND_IMAGE EXAMPLE

.PHONY: kind-up kind-demo kind-down

kind-up:  ## kind: create a cluster and install the chart with simulated GPUs (KIND_IMAGE=…)
	@manifests/kind/kind.sh up

kind-demo: $(if $(EXAMPLE),,venv-run) kind-up  ## kind: also run the demo there (EXAMPLE=two-pods: that example instead)
	@VENV=$(VENV) manifests/kind/kind.sh demo

kind-down:  ## kind: delete the cluster
	@manifests/kind/kind.sh down
