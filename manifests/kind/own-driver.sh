#!/usr/bin/env bash
# `make kind` in a project of `dra new-driver`: own-driver.sh NAME PACKAGE, in the project's folder.
#
# The image is the stage `runtime` of the project's Dockerfile, which has everything but the driver's package. That
# is copied to the nodes and mounted, so an edit needs no new image. common.sh has the settings.
set -euo pipefail

manifests=$(dirname "$0")/..
without_docker=pytest
. "$manifests/kind/common.sh"

[ $# -eq 2 ] || fail "usage: own-driver.sh NAME PACKAGE"
name=$1
package=$2
selector=app.kubernetes.io/instance=$name
for file in Dockerfile values.yaml example.yaml "$package/__main__.py"; do
  [ -f "$file" ] || fail "$PWD/$file does not exist; run this in a project of: dra new-driver $name"
done

# Sets `code`, the folder on the nodes. Each content has its own, so the files of a running driver never change.
copy_code() {
  local nodes node
  mkdir "$scratch/code"
  tar -ch --exclude __pycache__ -f - "$package" | tar -xf - -C "$scratch/code"
  code=/var/lib/dragoman-code/$name/$(cd "$scratch/code" && find . -type f -exec cksum {} + | LC_ALL=C sort | checksum)
  say "copy $package to the nodes"
  # The tar of macOS would add extended attributes, as files and as headers of which the nodes' tar warns.
  COPYFILE_DISABLE=1 tar --no-xattrs -cf "$scratch/code.tar" -C "$scratch/code" "$package"
  nodes=$(kind get nodes --name "$cluster")
  for node in $nodes; do
    "$tool" exec --interactive "$node" sh -ec '
      [ ! -d "$0" ] || exit 0
      rm -rf "$0.new" && mkdir -p "$0.new"
      tar -xf - --no-same-owner -C "$0.new" && chmod -R a+rX "$0.new" && mv "$0.new" "$0"' "$code" <"$scratch/code.tar"
  done
}

# Sets `revision`, which stands for all that makes the pods of the release.
install_driver() {
  say "release $name in namespace $name"
  revision=$({ echo "$built $code" && cat values.yaml; } | checksum)
  helm template "$manifests/kind/mounted-code" --values values.yaml --set-string "code=$code" >"$scratch/mount.yaml"
  helm_in "$name" upgrade --install "$name" "$manifests/chart" --create-namespace \
    --values values.yaml --values "$scratch/mount.yaml" \
    --set-string "image.repository=${built%:*},image.tag=${built##*:},image.digest=,image.pullPolicy=IfNotPresent" \
    --set-string "driver.podAnnotations.image-id=$revision" \
    --set-string "publisher.podAnnotations.image-id=$revision" \
    --set-string "attacher.podAnnotations.image-id=$revision" >/dev/null
  wait_for_rollout "$name" "$selector" "$revision"
}

# Prints the name of the driver's pod on the given node, or on any. In a release without one, a publisher stands in.
driver_pod() {
  pods_of_revision "$name" "$selector" "$revision" |
    awk -F '|' -v node="${1:-}" '
      $7 == "attacher" { next }
      $7 == "publisher" { publisher = $1; next }
      $2 == node || !pod { pod = $1 }
      END { print (pod ? pod : publisher) }'
}

# The running driver prints the policy, so this machine needs none of its dependencies.
apply_policy() {
  say "admission policy"
  local pod arguments profile driver
  pod=$(driver_pod)
  [ -n "$pod" ] || fail "no node runs the driver; see driver.nodeSelector and driver.affinity in values.yaml"
  arguments=$(kube -n "$name" get pod "$pod" -o 'jsonpath={range .spec.containers[0].args[*]}{@}{"\n"}{end}')
  profile=$(sed -n 's/^--profile=//p' <<<"$arguments")
  driver=$(sed -n 's/^--driver-name=//p' <<<"$arguments")
  if kube -n "$name" exec "$pod" -- python3 -m "$package" --admission-policy "--profile=$profile" "--driver-name=$driver" \
    >"$scratch/policy.yaml" 2>"$scratch/error"; then
    kube apply -f "$scratch/policy.yaml"
  elif grep -q 'declares no parameters' "$scratch/error"; then
    echo "none: the driver has no CONFIG"
    kube delete validatingadmissionpolicybinding,validatingadmissionpolicy "$driver-parameters" --ignore-not-found
  else
    cat "$scratch/error" >&2
    fail "pod $pod cannot print its admission policy"
  fi
}

apply_example() {
  say "example.yaml"
  # Kubernetes refuses pods until it has created this account.
  kube wait --for=create serviceaccount/default "--timeout=${patience}s" >/dev/null
  kube apply -f example.yaml 2>"$scratch/error" && return
  if ! grep -qE 'immutable|pod updates may not change' "$scratch/error"; then
    cat "$scratch/error" >&2
    fail "the cluster refuses example.yaml"
  fi
  echo "example.yaml has changed a pod or a claim, which cannot be updated; its objects are created again"
  kube delete -f example.yaml --ignore-not-found "--timeout=${patience}s"
  kube apply -f example.yaml
}

# Takes the node whose driver is of interest.
show_driver_log() {
  local pod
  pod=$(driver_pod "$1")
  say "kubectl --context kind-$cluster -n $name logs $pod"
  kube -n "$name" logs "$pod" --tail=20
}

# Takes a namespace and a pod.
node_of() { kube -n "$1" get pod "$2" -o 'jsonpath={.spec.nodeName}'; }

# Takes a namespace, a pod and seconds. Unlike the condition Ready, this also holds for a pod that has ended.
has_started() {
  kube -n "$1" wait "pod/$2" '--for=jsonpath={.status.containerStatuses[0].containerID}' "--timeout=$3s" >/dev/null 2>&1
}

# Takes a namespace and a pod. The kubelet retries a failed `prepare`, so the reason is shown before the end.
wait_for_example() {
  has_started "$1" "$2" 20 && return
  echo "pod $2 has not started yet; waiting for up to $patience s"
  show_warnings "$1" "$2"
  has_started "$1" "$2" "$patience" && return
  {
    show_driver_log "$(node_of "$1" "$2")"
    say "warnings of pod $2"
    show_warnings "$1" "$2"
    echo "${0##*/}: pod $2 has not started; see: dra explain pod/$2 -n $1 --context kind-$cluster"
  } >&2
  exit 1
}

show_logs() {
  local objects kind namespace pod node=
  objects=$(kube get -f example.yaml --no-headers -o custom-columns=:.kind,:.metadata.namespace,:.metadata.name)
  while read -r kind namespace pod; do
    [ "$kind" = Pod ] || continue
    wait_for_example "$namespace" "$pod"
    node=$(node_of "$namespace" "$pod")
    say "kubectl --context kind-$cluster -n $namespace logs $pod"
    kube -n "$namespace" logs "$pod" --all-containers --tail=20
  done <<<"$objects"
  show_driver_log "$node"
}

check
build_image "localhost/$name-driver:kind" --target runtime
exists || create_cluster
connect
load_image
copy_code
install_driver
apply_policy
apply_example
show_logs
say "the driver runs in context kind-$cluster; after an edit, run make kind again"
echo "Running pods keep what they have got. To see prepare run again, first: kubectl --context kind-$cluster delete -f example.yaml"
