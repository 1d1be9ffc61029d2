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

helm_in_cluster() { helm --kube-context "kind-$cluster" -n dragoman-system "$@"; }

exists() { kind get clusters 2>/dev/null | grep -qxF -- "$cluster"; }

check() {
  need "$tool" kind kubectl helm
  local pattern='v0\.([0-9]+)\.[0-9]+'
  if [[ $(kind version) =~ $pattern ]] && [ "${BASH_REMATCH[1]}" -lt 33 ]; then
    fail "kind ${BASH_REMATCH[0]} is too old for nodes of Kubernetes 1.37; install v0.33.0 or newer"
  fi
  # The first form is Docker's and the second is podman's, which may also be installed as `docker`.
  pattern='"name=rootless"|"rootless": *true'
  if [[ $("$tool" info --format '{{json .}}') =~ $pattern ]]; then
    fail "$tool is rootless, so containers cannot get the device files of simulated GPUs. Use an engine that runs as root" \
      "(podman: sudo make kind-up, or podman machine set --rootful); without one run: make demo"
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
  # Docker from a snap has a /tmp of its own, so the shell writes the file.
  "$tool" save "$image" >"$scratch/image.tar"
  kind load image-archive "$scratch/image.tar" --name "$cluster"
  say "install drivers and operator"
  install_releases
  say "context kind-$cluster is ready; manifests/kind/README.md has a first pod"
}

install_releases() {
  image_id=$("$tool" image inspect --format '{{.Id}}' "$image")
  releases=$(helm_in_cluster list --short)
  install_release dragoman manifests/kind/values.yaml
  local installed=dragoman drivers file name
  drivers=$(kube get deviceclasses,resourceslices -o 'jsonpath={range .items[*]}{.metadata.name}{"\n"}{.spec.driver}{"\n"}{end}')
  for file in manifests/kind/drivers/*.yaml; do
    name=$(basename "$file" .yaml)
    if ! has_release "dragoman-$name" && grep -qxF "$name.example.com" <<<"$drivers"; then
      echo "release dragoman-$name: not installed, because the cluster has your own driver or class $name.example.com"
      continue
    fi
    install_release "dragoman-$name" "$file"
    installed+=",dragoman-$name"
  done
  kube -n dragoman-system rollout status daemonsets,deployments --timeout=180s \
    --selector "app.kubernetes.io/instance in ($installed)"
}

has_release() { grep -qxF -- "$1" <<<"$releases"; }

# Takes the name of a release and the file with its first values. A release that exists keeps its values.
install_release() {
  local values=(--values "$2") kept=$scratch/$1.yaml
  if has_release "$1"; then
    helm_in_cluster get values "$1" --output yaml >"$kept"
    values=(--values "$kept")
    # A release of 0.3.0 has no image-id, and lacks the options of profile gpu that the examples need.
    if ! grep -q ' image-id:' "$kept" && grep -qx '  profile: gpu' "$kept"; then
      values=(--values "$2" --values "$kept")
    fi
  fi
  echo "release $1"
  # The image keeps its name when its content changes. The annotation then replaces the pods.
  helm_in_cluster upgrade --install "$1" manifests/chart --create-namespace "${values[@]}" \
    --set-string "image.repository=${image%:*},image.tag=${image##*:},image.digest=" \
    --set-string "driver.podAnnotations.image-id=$image_id,operator.podAnnotations.image-id=$image_id" >/dev/null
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

# Prints the commands in the example's README that match a pattern.
example_commands() { sed -n "s/^    \($1.*\)/\1/p" "$example/README.md"; }

# With other options of a driver, the example's pods could run and yet not show what it is about.
check_example_drivers() {
  local running command candidates flag fix class
  running=$(kube get daemonsets --all-namespaces \
    -o 'jsonpath={range .items[*]}{.spec.template.spec.containers[0].args}{"\n"}{end}')
  fix=$(example_commands 'helm upgrade')
  while read -r command; do
    candidates=$running
    if [[ $command != *--driver-name* ]]; then
      candidates=$(grep -vE -- '--driver-name=(cores|demo|fabric|overhead)\.' <<<"$running" || true)
    fi
    for flag in $(sed -E 's/(--[a-z-]+) /\1=/g' <<<"${command#dra-driver }"); do
      candidates=$(grep -F -- "\"$flag\"" <<<"$candidates") ||
        fail "example $EXAMPLE needs a driver like: $command"$'\n'"To get it: ${fix:-see manifests/kind/README.md}"
    done
  done < <(example_commands dra-driver)
  for class in $(sed -n 's/^ *deviceClassName: //p' "$example/example.yaml"); do
    kube get deviceclass "$class" >/dev/null ||
      fail "example $EXAMPLE needs the DeviceClass $class and its driver; see $example/README.md"
  done
}

run_example() {
  [ -f "$example/example.yaml" ] || fail "$example does not exist; manifests/examples/README.md lists the examples"
  check_example_drivers
  say "published devices"
  kube get resourceslices
  say "example $example"
  namespace=dragoman-example-$$
  make_scratch
  cp "$example/example.yaml" "$scratch"
  printf 'namespace: %s\nresources: [example.yaml]\n' "$namespace" >"$scratch/kustomization.yaml"
  kube create namespace "$namespace" --save-config
  trap 'rm -rf "$scratch"; kube delete namespace "$namespace"' EXIT
  # Kubernetes refuses pods until it has created this account.
  kube -n "$namespace" wait --for=create serviceaccount/default --timeout=180s >/dev/null
  kube apply -k "$scratch"
  local pods words
  pods=$(kube -n "$namespace" get pods -o name)
  [ -z "$pods" ] || kube -n "$namespace" wait --for=condition=Ready pod --all --timeout=180s
  kube -n "$namespace" get pods,resourceclaims
  for pod in $pods; do
    say "$pod"
    kube -n "$namespace" logs "$pod" --all-containers --prefix
  done
  while read -ra words; do
    say "${words[*]}"
    kube -n "$namespace" "${words[@]:1}"
    echo
  done < <(example_commands 'kubectl get .*jsonpath')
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
