# Tried on: a script that stands in for nvidia-smi. Never on real hardware.
apiVersion: v1
kind: PodTemplate
metadata:
  name: nvidia-reset
  namespace: dragoman-repair
template:
  spec:
    automountServiceAccountToken: false
    containers:
      - name: reset
        image: ubuntu:22.04
        # Copies the end of the log to the repair's status and to an Event. Remove it if your command prints secrets.
        terminationMessagePolicy: FallbackToLogsOnError
        # Needs the Pod Security level privileged, which you must grant: see docs/operate/repair.md.
        securityContext: {privileged: true}
        command:
          - sh
          - -euc
          - |
            # Without an ID, nvidia-smi would reset all GPUs of the node.
            id="${REPAIR_UUID:?the card has no UUID}"
            needs_reboot=75
            needs_replacement=76
            # The MIG layout outlasts this pod, so that a second attempt can restore it.
            saved="/var/lib/dragoman-repair/$id"
            # GKE keeps the driver's programs there.
            export PATH="$PATH:/home/kubernetes/bin/nvidia/bin"

            smi() { chroot /driver-root nvidia-smi "$@" -i "$id"; }
            query() { smi "--query-gpu=$1" --format=csv,noheader; }
            stop() { echo "$2"; exit "$1"; }
            # Prints PROFILE:START for each GPU instance.
            layout() { smi mig -lgi | awk '$3 == "MIG" { split($7, at, ":"); print $5 ":" at[1] }' | sort; }
            has_instance() { layout | grep -qxF "$1"; }

            # Sets code and report. A lost card gives 255 like any error, or 6 like a wrong UUID. So these codes
            # count only for a card that has answered before.
            is_lost() {
              code=0
              report=$(smi -q 2>&1) || code=$?
              case $report in
                *"GPU is lost"*) return 0 ;;
                *"Failed to initialize NVML"*) return 1 ;;
              esac
              case $code in
                6 | 15 | 255) $has_answered ;;
                *) return 1 ;;
              esac
            }
            stop_if_lost() { if is_lost; then stop $needs_reboot "the GPU has fallen off the bus"; fi; }

            check_card() {
              stop_if_lost
              [ "$code" = 0 ] || stop 1 "nvidia-smi has ended with $code: $report"
              has_answered=true
              # Older GPUs remap no rows, and older drivers have no recovery action.
              case $(smi --query-remapped-rows=remapped_rows.failure --format=csv,noheader) in
                1 | Yes) stop $needs_replacement "row remapping has failed" ;;
              esac
              if echo "$report" | grep -q 'GPU Recovery Action *: .*Reboot'; then
                stop $needs_reboot "the GPU's recovery action is a reboot"
              fi
            }

            save_mig() {
              find "$saved" -mmin +1440 -exec rm {} + 2>/dev/null || true
              mig=$(query mig.mode.current)
              case $mig in
                Disabled | "[N/A]") return 0 ;;
              esac
              # A broken card may answer [GPU requires reset], and hide its instances.
              if [ "$mig" != Enabled ] && [ -z "$(layout)" ]; then
                # NVIDIA's DRA driver does not publish the whole card if it has a fixed layout.
                case ${REPAIR_ATTRIBUTES:-} in
                  *'"type": "gpu"'*) return 0 ;;
                esac
                stop 1 "not reset: the MIG mode is $mig, so a layout could be lost; reset the GPU yourself, or reboot"
              fi
              # It ends with 6 if there are no instances.
              smi mig -lgi >/dev/null || [ $? = 6 ] || stop 1 "not reset: the MIG layout cannot be read"
              # An earlier attempt has restored only a part.
              if [ -e "$saved" ] && ! layout | grep -qvxFf "$saved"; then
                return 0
              fi
              whole=$(smi mig -lci | awk '$4 == "MIG" && $5 !~ /^[0-9]+c[.]/' | wc -l)
              if [ "$whole" != "$(layout | wc -l)" ]; then
                stop 1 "not reset: only a MIG layout with one whole compute instance in each GPU instance can be restored"
              fi
              layout >"$saved.new"
              mv "$saved.new" "$saved"
            }

            restore_mig() {
              [ -e "$saved" ] || return 0
              [ "$(query mig.mode.current)" = Enabled ] || smi -mig 1
              for instance in $(cat "$saved"); do
                has_instance "$instance" || smi mig -cgi "$instance" -C
              done
              [ "$(layout)" = "$(cat "$saved")" ] || stop 1 "the MIG layout in $saved was not restored"
              rm "$saved"
            }

            has_answered=false
            # Any step can fail because the card is lost.
            trap 'case $? in 0 | $needs_reboot | $needs_replacement) ;; *) stop_if_lost ;; esac' EXIT
            check_card
            save_mig
            # Persistence mode counts as a client, and no GPU with a client is reset.
            persistence=$(query persistence_mode)
            [ "$persistence" != Enabled ] || smi -pm 0 >/dev/null
            reset=0
            smi --gpu-reset || reset=$?
            [ "$persistence" != Enabled ] || smi -pm 1 >/dev/null || echo "persistence mode stays off"
            check_card
            restore_mig
            [ "$reset" != 3 ] || stop $needs_reboot "this GPU cannot be reset, as in some virtual machines"
            exit $reset
        volumeMounts:
          - {name: driver-root, mountPath: /driver-root}
          # The root of a driver in a container lacks it.
          - {name: sys, mountPath: /driver-root/sys}
          - {name: state, mountPath: /var/lib/dragoman-repair}
    volumes:
      # The same as nvidiaDriverRoot of NVIDIA's chart: /run/nvidia/driver if the GPU Operator installs the driver.
      - name: driver-root
        hostPath: {path: /, type: Directory}
      - name: sys
        hostPath: {path: /sys, type: Directory}
      - name: state
        hostPath: {path: /var/lib/dragoman-repair, type: DirectoryOrCreate}
---
apiVersion: v1
kind: PodTemplate
metadata:
  name: nvidia-test
  namespace: dragoman-repair
template:
  spec:
    automountServiceAccountToken: false
    initContainers:
      # Such a card passes the sample, and after a reboot it is tested without the reset's check.
      - name: rows
        image: nvcr.io/nvidia/k8s/cuda-sample:vectoradd-cuda12.5.0-ubuntu22.04
        terminationMessagePolicy: FallbackToLogsOnError
        command:
          - sh
          - -c
          - |
            case $(nvidia-smi --query-remapped-rows=remapped_rows.failure --format=csv,noheader -i "$REPAIR_UUID") in
              1 | Yes) echo "row remapping has failed"; exit 1 ;;
            esac
    containers:
      # Adds two vectors on the GPU. It shows that CUDA works, and is no test of memory or under load.
      - name: test
        image: nvcr.io/nvidia/k8s/cuda-sample:vectoradd-cuda12.5.0-ubuntu22.04
        terminationMessagePolicy: FallbackToLogsOnError
