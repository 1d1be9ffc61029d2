# What kind.sh and own-driver.sh share. It runs with the bash 3.2 of macOS, too.
#
# Settings, from the environment: KIND_CLUSTER (dragoman), KIND_IMAGE (a node image; the one in
# cluster.yaml), CONTAINER_TOOL (KIND_EXPERIMENTAL_PROVIDER, or else docker, or else podman).
#
# The script that reads this file sets `manifests`, the path of that folder, and `without_docker`,
# the command to suggest on a machine that cannot run kind.

cluster=${KIND_CLUSTER:-dragoman}
setting=CONTAINER_TOOL
[ -n "${CONTAINER_TOOL:-}" ] || setting=KIND_EXPERIMENTAL_PROVIDER
tool=${!setting:-docker}
if [ -z "${!setting:-}" ] && ! command -v docker >/dev/null && command -v podman >/dev/null; then
  tool=podman
fi
# Seconds for which pods may start.
patience=180

say() { printf '\n== %s\n' "$*"; }
fail() { echo "${0##*/}: $*" >&2; exit 2; }

# kind must use the engine that builds the image.
case "${tool##*/}" in
  docker)
    # kind prefers Docker, and notices if that is only a name for podman.
    unset KIND_EXPERIMENTAL_PROVIDER
    other_tool=podman
    ;;
  podman)
    export KIND_EXPERIMENTAL_PROVIDER=podman
    other_tool=docker
    ;;
  *) fail "$setting=$tool is not supported; use docker or podman" ;;
esac

# -- the machine -----------------------------------------------------------------------------------

need() {
  local lacking=()
  for program in "$@"; do
    command -v "$program" >/dev/null || lacking+=("$program")
  done
  [ ${#lacking[@]} -eq 0 ] || fail "${lacking[*]} not found in PATH; without Docker run: $without_docker"
  if "$tool" info >/dev/null 2>&1; then return; fi
  local fix="without Docker run: $without_docker"
  if "$other_tool" info >/dev/null 2>&1; then fix="start it, or set CONTAINER_TOOL=$other_tool"; fi
  fail "the container engine is not running ($tool info failed); $fix"
}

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
      "(podman: run make with sudo, or podman machine set --rootful); without one run: $without_docker
With sudo, only root gets the cluster's context. To point your own shell at it, run afterwards:
  export KUBECONFIG=\$(mktemp) && sudo env KIND_EXPERIMENTAL_PROVIDER=podman kind get kubeconfig --name $cluster >\"\$KUBECONFIG\""
  fi
}

# Prints a short name for the content of its input. macOS has no sha256sum.
checksum() {
  local sum
  sum=$(cksum)
  echo "${sum%% *}"
}

# -- the cluster -----------------------------------------------------------------------------------

exists() { kind get clusters 2>/dev/null | grep -xF -- "$cluster" >/dev/null; }

create_cluster() {
  say "cluster $cluster"
  kind create cluster --name "$cluster" --config "$manifests/kind/cluster.yaml" --wait 120s \
    ${KIND_IMAGE:+--image "$KIND_IMAGE"}
}

# Sets `scratch`, a folder for this run, and gives kubectl and Helm a kubeconfig there that has this cluster alone.
# The shell's own may lack the cluster, or have its name for another one.
connect() {
  scratch=$(mktemp -d)
  trap 'rm -rf "$scratch"' EXIT
  kind get kubeconfig --name "$cluster" >"$scratch/kubeconfig"
  chmod 600 "$scratch/kubeconfig"
  export KUBECONFIG=$scratch/kubeconfig
  # HELM_KUBEAPISERVER and its like take precedence over a kubeconfig.
  unset ${!HELM_KUBE@}
}

kube() { kubectl --context "kind-$cluster" "$@"; }

helm_in() { helm --kube-context "kind-$cluster" -n "$@"; }

# -- images ----------------------------------------------------------------------------------------

# Takes the name of an image, and further flags for the build. Sets `built`, that name with a checksum at the end of
# its tag. So Helm replaces pods only for another content, and `helm rollback` finds the earlier one.
build_image() {
  say "image $1"
  echo "the build replaces the tag $1 in $tool, if it exists"
  # Without --load, a builder of buildx may keep the image to itself. Docker's legacy builder refuses the flag.
  local load=
  if [[ $("$tool" build --help 2>&1) == *" --load "* ]]; then load=--load; fi
  "$tool" build $load --tag "$@" .
  # Not of its ID, which some builders change each time.
  built=$1-$("$tool" image inspect --format '{{json .RootFS}}{{json .Config}}' "$1" | checksum)
}

# Takes a node, and the arguments for its `ctr images`.
node_images() {
  "$tool" exec "$1" env CONTAINERD_SUPPRESS_DEPRECATION_WARNINGS=true ctr --namespace k8s.io images "${@:2}"
}

# Takes a node and an image. Prints the image's full name and its digest there, or nothing.
image_on_node() {
  node_images "$1" list | awk -v end="/$2" 'substr("/" $1, length($1) + 2 - length(end)) == end { print $1, $3 }'
}

# Copies the image `built` to the nodes that lack it.
load_image() {
  local nodes node found lacking=
  nodes=$(kind get nodes --name "$cluster")
  for node in $nodes; do
    found=$(image_on_node "$node" "$built")
    [ -n "$found" ] || lacking+=,$node
  done
  if [ -z "$lacking" ]; then
    say "the nodes already have image $built"
    return
  fi
  say "load image $built"
  "$tool" tag "${built%-*}" "$built"
  # Docker from a snap has a /tmp of its own, so the shell writes the file.
  "$tool" save "$built" >"$scratch/image.tar"
  # Only the name goes. With it, the engine could never prune this image.
  "$tool" rmi "$built" >/dev/null
  kind load image-archive "$scratch/image.tar" --name "$cluster" --nodes "${lacking#,}"
}

# -- pods ------------------------------------------------------------------------------------------

# Takes a namespace, a label selector and a revision. Prints a line for each container of the pods with that revision
# in their annotation image-id: POD|NODE|READY|RESTARTS|WHY IT WAITS|WHY IT HAS ENDED|CONTAINER. A pod without a status
# has one line. Pods of an earlier run may still be there.
pods_of_revision() {
  local container='|{.ready}|{.restartCount}|{.state.waiting.reason}|{.state.terminated.reason}|{.name}' fields
  fields='{.metadata.name}|{.spec.nodeName}'
  fields+="{range .status.initContainerStatuses[*]}$container{end}"
  fields+="{range .status.containerStatuses[*]}$container{end}"
  kube -n "$1" get pods --selector "$2" \
    -o "jsonpath={range .items[*]}{.metadata.annotations.image-id}{.metadata.deletionTimestamp} $fields{\"\\n\"}{end}" |
    sed -n "s/^$3 //p" |
    awk -F '|' -v 'OFS=|' '{ for (i = 3; i == 3 || i < NF; i += 5) print $1, $2, $i, $(i+1), $(i+2), $(i+3), $(i+4) }'
}

# Takes a namespace and a pod.
show_warnings() {
  local uid
  uid=$(kube -n "$1" get pod "$2" -o 'jsonpath={.metadata.uid}')
  kube -n "$1" get events --field-selector "involvedObject.uid=$uid,type=Warning" \
    -o 'jsonpath={range .items[*]}{.reason}: {.message}{"\n"}{end}'
}

# Takes a namespace, a pod and its container. That may just have started again, and have logged nothing yet.
log_of_crash() {
  local log
  log=$(kube -n "$1" logs "$2" "--container=$3" --tail=20 --previous 2>/dev/null) || log=
  # The kubelet removes that container once the next one has ended, too.
  if [[ -z $log || $log == "unable to retrieve container logs"* ]]; then
    log=$(kube -n "$1" logs "$2" "--container=$3" --tail=20 2>&1) || true
  fi
  echo "$log"
}

# Takes a namespace, a pod, what is wrong with it, the end of its log, and optionally the container of that log.
fail_with_log() {
  {
    say "pod $2 $3"
    show_warnings "$1" "$2" || true
    say "the last lines of its log"
    echo "$4"
    echo "${0##*/}: pod $2 $3; its whole log: kubectl --context kind-$cluster -n $1 logs $2${5:+ -c $5}"
  } >&2
  exit 1
}

# Takes the same as pods_of_revision. Ends the script as soon as a pod has failed for good.
fail_if_crashing() {
  local name node ready restarts waits ended container
  while IFS='|' read -r name node ready restarts waits ended container; do
    # An init container is ready once it has succeeded.
    [ "$ready" != true ] || continue
    case $waits in
      '' | ContainerCreating | PodInitializing) ;;
      *) fail_with_log "$1" "$name" "does not start on $node ($waits)" "$(log_of_crash "$1" "$name" "$container")" "$container" ;;
    esac
    # Unknown: its node was restarted.
    if [ -n "$ended" ] && [ "$ended" != Unknown ] && [ "$restarts" != 0 ]; then
      fail_with_log "$1" "$name" "does not start on $node ($ended)" "$(log_of_crash "$1" "$name" "$container")" "$container"
    fi
  done < <(pods_of_revision "$@")
}

# Takes the same as pods_of_revision. Prints the name of a pod that is not ready, if there is one.
unready_pod() {
  pods_of_revision "$@" | awk -F '|' '$3 != "true" { pod = $1 } END { print pod }'
}

# Takes the same as pods_of_revision, and waits until the DaemonSets and Deployments with those labels are rolled out.
wait_for_rollout() {
  local deadline=$((SECONDS + patience)) report=$((SECONDS + 30)) status pod
  until status=$(kube -n "$1" rollout status daemonsets,deployments --selector "$2" --watch=false 2>&1) &&
    [[ $status != *Waiting* ]]; do
    fail_if_crashing "$@"
    if [ "$SECONDS" -ge "$deadline" ]; then
      pod=$(unready_pod "$@")
      [ -z "$pod" ] || fail_with_log "$1" "$pod" "is not ready after $patience s" "$(kube -n "$1" logs "$pod" --tail=20 2>&1)"
      echo "$status" >&2
      echo "${0##*/}: no rollout after $patience s; see: kubectl --context kind-$cluster -n $1 get events" >&2
      exit 1
    fi
    # A driver whose `pools` fails keeps running, and tries again.
    if [ "$SECONDS" -ge "$report" ]; then
      report=$deadline
      pod=$(unready_pod "$@")
      if [ -n "$pod" ]; then
        echo "pod $pod is not ready yet; waiting for up to $patience s. Its log so far:"
        kube -n "$1" logs "$pod" --tail=5 || true
      fi
    fi
    sleep 1
  done
  echo "$status"
}
