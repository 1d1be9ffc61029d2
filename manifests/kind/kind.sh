#!/usr/bin/env bash
# The driver in a kind cluster: kind.sh check | up | demo | down. See README.md in this folder.
#
# Settings, from the environment: KIND_CLUSTER (dragoman), KIND_IMAGE (a node image; the one in
# cluster.yaml), IMAGE (localhost/dragoman:dev), EXAMPLE (two-pods).
set -euo pipefail
cd "$(dirname "$0")/../.."

cluster=${KIND_CLUSTER:-dragoman}
image=${IMAGE:-localhost/dragoman:dev}
example=manifests/examples/${EXAMPLE:-two-pods}

say() { printf '\n== %s\n' "$*"; }

need() {
  local lacking=()
  for program in "$@"; do
    command -v "$program" >/dev/null || lacking+=("$program")
  done
  if [ ${#lacking[@]} -gt 0 ]; then
    echo "kind.sh: ${lacking[*]} not found in PATH; without Docker run: make demo" >&2
    exit 2
  fi
  if ! docker info >/dev/null 2>&1; then
    echo "kind.sh: the Docker engine is not running (docker info failed); without Docker run: make demo" >&2
    exit 2
  fi
}

kube() { kubectl --context "kind-$cluster" "$@"; }

exists() { kind get clusters 2>/dev/null | grep -qxF -- "$cluster"; }

up() {
  need docker kind kubectl helm
  say "image $image"
  docker build --tag "$image" .
  if exists; then
    say "cluster $cluster already exists"
  else
    say "cluster $cluster"
    kind create cluster --name "$cluster" --config manifests/kind/cluster.yaml --wait 120s \
      ${KIND_IMAGE:+--image "$KIND_IMAGE"}
  fi
  say "load image $image"
  kind load docker-image "$image" --name "$cluster"
  say "install driver and operator"
  local installed
  installed=$(kube -n dragoman-system get daemonset/dragoman-driver --ignore-not-found -o name)
  helm --kube-context "kind-$cluster" upgrade --install dragoman manifests/chart -n dragoman-system --create-namespace \
    --set driver.profile=gpu --set-string "image.repository=${image%:*},image.tag=${image##*:}"
  # The pods of an earlier run may use an older image of the same name.
  [ -z "$installed" ] || kube -n dragoman-system rollout restart daemonset/dragoman-driver deployment/dragoman-operator
  kube -n dragoman-system rollout status daemonset/dragoman-driver --timeout=180s
}

demo() {
  need docker kind kubectl
  exists || { echo "kind.sh: cluster $cluster does not exist; run: make kind-up" >&2; exit 2; }
  [ -d "$example" ] || { echo "kind.sh: $example does not exist" >&2; exit 2; }
  say "published devices"
  kube get resourceslices
  say "example $example"
  kube apply -k "$example"
  trap 'kube delete -k "$example" --wait=true' EXIT
  local pods
  pods=$(kube get pods -o name)
  [ -z "$pods" ] || kube wait --for=condition=Ready pod --all --timeout=180s
  kube get pods,resourceclaims
  for pod in $pods; do
    say "$pod"
    kube logs "$pod" --all-containers --prefix
  done
}

check() { need docker kind kubectl helm; }

down() {
  need docker kind
  kind delete cluster --name "$cluster"
}

case "${1:-}" in
  check | up | demo | down) "$1" ;;
  *)
    echo "usage: kind.sh check | up | demo | down" >&2
    exit 2
    ;;
esac
