#!/usr/bin/env bash
# The driver in a kind cluster: kind.sh check | up | demo | down. See README.md in this folder.
#
# Settings, from the environment: KIND_CLUSTER (dragoman), KIND_IMAGE (a node image; the one in
# cluster.yaml), IMAGE (localhost/dragoman:dev), EXAMPLE (none: the demo), CONTAINER_TOOL (docker, or else
# podman), VENV (.venv).
set -euo pipefail
cd "$(dirname "$0")/../.."

cluster=${KIND_CLUSTER:-dragoman}
image=${IMAGE:-localhost/dragoman:dev}
example=manifests/examples/${EXAMPLE:-}
tool=${CONTAINER_TOOL:-docker}
if [ -z "${CONTAINER_TOOL:-}" ] && ! command -v docker >/dev/null && command -v podman >/dev/null; then
  tool=podman
fi

say() { printf '\n== %s\n' "$*"; }
fail() { echo "kind.sh: $*" >&2; exit 2; }

case "${tool##*/}" in
  docker) ;;
  podman) export KIND_EXPERIMENTAL_PROVIDER=podman ;;
  *) fail "CONTAINER_TOOL=$tool cannot run the nodes of kind; use docker or podman" ;;
esac

need() {
  local lacking=()
  for program in "$@"; do
    command -v "$program" >/dev/null || lacking+=("$program")
  done
  [ ${#lacking[@]} -eq 0 ] || fail "${lacking[*]} not found in PATH; without Docker run: make demo"
  "$tool" info >/dev/null 2>&1 ||
    fail "the container engine is not running ($tool info failed); without Docker run: make demo"
}

kube() { kubectl --context "kind-$cluster" "$@"; }

exists() { kind get clusters 2>/dev/null | grep -qxF -- "$cluster"; }

check() {
  need "$tool" kind kubectl helm
  local pattern='v0\.([0-9]+)\.[0-9]+'
  if [[ $(kind version) =~ $pattern ]] && [ "${BASH_REMATCH[1]}" -lt 33 ]; then
    fail "kind ${BASH_REMATCH[0]} is too old for nodes of Kubernetes 1.37; install v0.33.0 or newer"
  fi
}

check_operator_may_evict() {
  local config
  config=$(kube -n kube-system get configmap kubeadm-config -o yaml)
  [[ $config == *,-device-taint-eviction-controller* ]] ||
    fail "cluster $cluster is from an earlier release: Kubernetes evicts the pods of tainted devices there," \
      "so the operator must not. Delete it with: make kind-down KIND_CLUSTER=$cluster; or set another KIND_CLUSTER"
}

make_scratch() {
  scratch=$(mktemp -d)
  trap 'rm -rf "$scratch"' EXIT
}

up() {
  check
  local is_new=true
  if exists; then
    is_new=false
    say "cluster $cluster already exists"
    check_operator_may_evict
  fi
  say "image $image"
  "$tool" build --tag "$image" .
  if $is_new; then
    say "cluster $cluster"
    kind create cluster --name "$cluster" --config manifests/kind/cluster.yaml --wait 120s \
      ${KIND_IMAGE:+--image "$KIND_IMAGE"}
  fi
  say "load image $image"
  make_scratch
  "$tool" save --output "$scratch/image.tar" "$image"
  kind load image-archive "$scratch/image.tar" --name "$cluster"
  say "install driver and operator"
  local installed
  installed=$(kube -n dragoman-system get daemonset/dragoman-driver --ignore-not-found -o name)
  helm --kube-context "kind-$cluster" upgrade --install dragoman manifests/chart -n dragoman-system --create-namespace \
    --values manifests/kind/values.yaml --set-string "image.repository=${image%:*},image.tag=${image##*:}"
  # The pods of an earlier run may use an older image of the same name.
  [ -z "$installed" ] || kube -n dragoman-system rollout restart daemonset/dragoman-driver deployment/dragoman-operator
  kube -n dragoman-system rollout status daemonset/dragoman-driver --timeout=180s
  kube -n dragoman-system rollout status deployment/dragoman-operator --timeout=180s
}

demo() {
  need "$tool" kind kubectl
  exists || fail "cluster $cluster does not exist; run: make kind-up"
  if [ -n "${EXAMPLE:-}" ]; then run_example; else run_story; fi
}

run_story() {
  need helm
  local python=${VENV:-.venv}/bin/python
  [ -x "$python" ] || fail "$python does not exist; run: make venv"
  check_operator_may_evict
  make_scratch
  (umask 077 && kind get kubeconfig --name "$cluster" >"$scratch/kubeconfig")
  PYTHONSAFEPATH=1 "$python" -m dra_sandbox.demo.in_cluster "$scratch/kubeconfig" manifests/chart
}

run_example() {
  [ -d "$example" ] || fail "$example does not exist"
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

down() {
  need "$tool" kind
  kind delete cluster --name "$cluster"
}

case "${1:-}" in
  check | up | demo | down) "$1" ;;
  *)
    echo "usage: kind.sh check | up | demo | down" >&2
    exit 2
    ;;
esac
