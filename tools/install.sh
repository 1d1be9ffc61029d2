#!/usr/bin/env bash
# `make install`: builds the image for the nodes of the current cluster, pushes it, and installs or upgrades the chart.
# docs/start/build-image.md has the settings, which come from the environment. Runs with the bash 3.2 of macOS, too.
set -euo pipefail
CDPATH='' cd "$(dirname "$0")/.."

fail() { echo "make install: $*" >&2; exit 2; }
say() { printf '\n== %s\n' "$*"; }

# Sets `more` to the words on all lines of its argument. read fails at the end of its input, which has no delimiter.
split_words() { read -d '' -ra more <<<"$1" || true; }

# Whether the dry run may bring the driver to the cluster for the first time. If in doubt, it does.
may_install_driver() {
  if grep -q '^MANIFEST:' <<<"$dry_run" && ! grep -q '^kind: DaemonSet' <<<"$dry_run"; then
    return 1
  fi
  if ! grep -q '^STATUS: pending-upgrade' <<<"$dry_run"; then
    return 0
  fi
  # The existing release may have had only the operator, so ask for its driver.
  local installed
  installed=$(kubectl --context "$context" --namespace dragoman-system --request-timeout 2s get daemonset \
    --selector app.kubernetes.io/instance=dragoman --output name 2>/dev/null) || return 0
  [ -z "$installed" ]
}

# `kubectl get --raw` would drop the path of a server's URL, such as Rancher's /k8s/clusters/ID.
has_autoscaler_status() {
  kubectl --context "$context" --namespace kube-system --request-timeout 2s \
    get configmap cluster-autoscaler-status --output name >/dev/null 2>&1
}

registry=${REGISTRY:-}
registry=${registry%/}
[ -n "$registry" ] ||
  fail "REGISTRY is missing; name one from which the nodes can pull: make install REGISTRY=registry.example.com/team"
pattern='^[A-Za-z0-9.-]+(:[0-9]+)?(/[a-z0-9._-]+)*$'
[[ $registry != *@* ]] ||
  fail "REGISTRY=***@${registry##*@} has a user or a digest; use HOST[:PORT][/PATH], and log in to the registry first"
[[ $registry =~ $pattern ]] ||
  fail "REGISTRY=$registry is not HOST[:PORT][/PATH], with a path in lower case and without https:// or a tag"
tool=${CONTAINER_TOOL:-docker}
helm=${HELM:-helm}
for program in "$tool" "$helm" kubectl; do
  command -v "$program" >/dev/null || fail "$program not found in PATH"
done

# Read once: the build takes minutes, in which the current context may change.
context=${CONTEXT:-${HELM_KUBECONTEXT:-}}
[ -n "$context" ] || context=$(kubectl config current-context) || fail "no current context; set CONTEXT"
say "context $context"
if [ -n "${HELM_KUBEAPISERVER:-}" ]; then
  echo "make install: warning: Helm uses the server in HELM_KUBEAPISERVER, not that of context $context." \
    "If it is another cluster, stop with Ctrl-C and unset the variable." >&2
fi
architectures=$(kubectl --context "$context" get nodes --selector kubernetes.io/os=linux \
  --output 'jsonpath={range .items[*]}linux/{.status.nodeInfo.architecture}{"\n"}{end}') ||
  fail "cannot list the nodes of context $context"
platforms=${PLATFORMS:-$(sort -u <<<"$architectures" | paste -sd, -)}
[ -n "$platforms" ] || fail "context $context has no Linux node; name the platforms: PLATFORMS=linux/amd64"

version=$(sed -n 's/^__version__ = "\(.*\)"/\1/p' core/dra_core/__init__.py)
# A new tag each time, or the nodes would keep the image that they have.
tag=$version-$(date -u +%Y%m%d%H%M%S)
image=$registry/dragoman:$tag
split_words "${BUILD_ARGS:-}"
build=(--platform "$platforms" --build-arg "VERSION=$version" ${more[@]+"${more[@]}"})
split_words "${HELM_ARGS:-}"
# Without --reset-then-reuse-values an upgrade would drop the values of the release, and so its device sets.
# A digest among those would take precedence over the new tag.
upgrade=("$helm" upgrade --install dragoman manifests/chart --kube-context "$context"
  --namespace dragoman-system --create-namespace --reset-then-reuse-values --wait
  --set-string "image.repository=$registry/dragoman,image.tag=$tag,image.digest=" ${more[@]+"${more[@]}"})
# Wrong values and a cluster that is too old show before the build.
dry_run=$("${upgrade[@]}" --dry-run=server) ||
  fail "Helm's dry run failed, so nothing was built or changed; flags for Helm go into HELM_ARGS=\"…\""
if may_install_driver && has_autoscaler_status; then
  cat >&2 <<'WARNING'
make install: warning: Cluster Autoscaler seems to run (ConfigMap kube-system/cluster-autoscaler-status).
  It measures a node on which the driver finds devices by those alone, so it can remove busy nodes.
  Nothing has been changed yet, so it is safe to stop now with Ctrl-C.
  For a first installation, keep the driver off autoscaled nodes with driver.nodeSelector or
  driver.enabled=false in HELM_ARGS. Removing it later needs a restart of the autoscaler.
  See docs/operate/autoscalers-and-batch.md#cluster-autoscaler.
WARNING
fi

say "image $image for $platforms"
if [[ $platforms != *,* ]]; then
  # Without --load, a builder of buildx may keep the image to itself. Docker's legacy builder refuses the flag.
  if [[ $("$tool" build --help 2>&1) == *" --load "* ]]; then build+=(--load); fi
  "$tool" build "${build[@]}" --tag "$image" .
  "$tool" push "$image"
elif [[ $tool == *docker ]]; then
  "$tool" buildx build "${build[@]}" --tag "$image" --push .
else
  "$tool" build "${build[@]}" --manifest "$image" .
  "$tool" manifest push --all "$image" "docker://$image"
fi

say "chart in context $context"
"${upgrade[@]}"
# Helm 3 does not wait for as many drivers as may be unavailable.
kubectl --context "$context" --namespace dragoman-system rollout status daemonset \
  --selector app.kubernetes.io/instance=dragoman --timeout 5m
