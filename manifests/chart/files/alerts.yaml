# For a Prometheus without the Prometheus Operator: `spec` is a rule file.
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: dragoman
  namespace: dragoman-operator
spec:
  groups:
    - name: dragoman
      rules:
        - alert: DeviceClaimsPending
          expr: sum by (namespace, class) (dra_operator_claims_pending) > 0
          for: 15m
          labels: {severity: warning}
          annotations:
            summary: Pods in {{ $labels.namespace }} wait for devices of class {{ $labels.class }}.
            description: >-
              {{ $value }} ResourceClaims have had no devices for 15 minutes. `kubectl dra explain pod NAME
              -n {{ $labels.namespace }}` tells why, and which change would help; `kubectl dra devices
              --class={{ $labels.class }}` lists who uses the devices.
        - alert: DevicesTainted
          expr: sum by (driver) (dra_operator_devices{state="tainted"}) > 0
          for: 1h
          labels: {severity: info}
          annotations:
            summary: Tainted devices of driver {{ $labels.driver }} are not allocated.
            description: >-
              {{ $value }} unused devices have had taints for an hour. `kubectl dra devices
              --driver={{ $labels.driver }}` lists the taints. Repair the devices, or delete the
              DeviceTaintRule if the maintenance is over.
        - alert: DevicesUnhealthy
          expr: max by (driver) (dra_operator_devices_unhealthy) > 0
          for: 5m
          labels: {severity: warning}
          annotations:
            summary: Pods use unhealthy devices of driver {{ $labels.driver }}.
            description: >-
              The kubelet reports {{ $value }} devices as Unhealthy. `kubectl dra doctor` names them, their pods and
              the fault. `kubectl dra drain` moves the pods to other devices.
        - alert: DeviceRepairsBraking
          expr: max by (policy) (dra_operator_repairs_waiting) > 0
          for: 2m
          labels: {severity: critical}
          annotations:
            summary: More devices have failed than policy {{ $labels.policy }} may repair at once.
            description: >-
              {{ $value }} failed devices are not drained. So many faults may have one cause, such as a new driver.
              `kubectl describe devicerepairpolicy {{ $labels.policy }}` lists them; `kubectl dra devices` shows
              their taints. Raise maxUnavailable if the devices are really broken.
        - alert: DeviceRepairsHeld
          expr: max by (policy) (dra_operator_repair_policy_held) > 0
          for: 1m
          labels: {severity: critical}
          annotations:
            summary: Most cards under policy {{ $labels.policy }} have failed, and no repair starts.
            description: >-
              They probably have one cause, such as a new driver; `kubectl dra devices` shows their taints. `kubectl describe devicerepairpolicy
              {{ $labels.policy }}` lists them, and has the command that lets the repairs start.
        - alert: DeviceRepairsFailed
          expr: >-
            max by (policy) (dra_operator_repairs_failed{waits_for="person"}) > 0 or
            max by (policy) (dra_operator_repair_policy_refused) > 0
          for: 10m
          labels: {severity: warning}
          annotations:
            summary: Policy {{ $labels.policy }} cannot repair devices.
            description: >-
              A repair was given up, or the policy is refused. `kubectl describe devicerepairpolicy
              {{ $labels.policy }}` says why. `kubectl dra repair start --test-only` returns a card that was mended by hand.
        - alert: DevicesWaitForVendor
          expr: sum by (policy) (dra_operator_repairs_failed{waits_for="vendor"}) > 0
          for: 10m
          labels: {severity: info}
          annotations:
            summary: Cards under policy {{ $labels.policy }} need replacement.
            description: >-
              {{ $value }} cards are set aside, and stop no other repair. `kubectl dra doctor` names them. A new card
              in the slot is tested and returned by itself.
        - alert: DeviceRepairsDelayed
          expr: max by (policy) (dra_operator_repair_trouble_seconds) > 86400
          for: 5m
          labels: {severity: warning}
          annotations:
            summary: Trouble of the cluster has held up a repair of policy {{ $labels.policy }} for over a day.
            description: >-
              It may be a wrong image, an absent node, or a reboot that nothing carries out. `kubectl dra doctor` names
              the repair, which goes on by itself once the cause has gone.
        - alert: DeviceRebootsHalted
          expr: max(dra_operator_reboots_halted) > 0
          for: 5m
          labels: {severity: critical}
          annotations:
            summary: Nodes do not come back from their reboots, so no further reboot is asked for.
            description: >-
              `kubectl get nodes` shows them as NotReady or SchedulingDisabled; bring them back, or delete them.
              `kubectl dra doctor` names the cards that wait.
        - alert: DeviceRepairsStuck
          expr: max by (policy, phase) (dra_operator_repairs{phase!="Failed"}) > 0
          for: 75m
          labels: {severity: warning}
          annotations:
            summary: Repairs of policy {{ $labels.policy }} stay in phase {{ $labels.phase }}.
            description: >-
              Their devices are out of service, and count towards maxUnavailable. `kubectl describe devicerepairpolicy
              {{ $labels.policy }}` says what they wait for. `kubectl dra uncordon --name` returns a device by hand.
        - alert: DeviceResetHangs
          # A reboot that the operator has asked for gets half an hour.
          expr: >-
            max by (policy) (dra_operator_repair_resets_hanging) > 0 unless (
            max by (policy) (dra_operator_repairs_failed{waits_for="reboot"}) > 0 and
            max by (policy) (min_over_time(dra_operator_repair_resets_hanging[30m])) == 0)
          for: 1m
          labels: {severity: critical}
          annotations:
            summary: A reset of policy {{ $labels.policy }} hangs, and keeps the driver off its node.
            description: >-
              No pod with such a device starts or ends there. `kubectl dra doctor` names the pod and the node, which
              probably needs a reboot.
        - alert: DeviceDriverMissing
          expr: max(dra_operator_pods_without_driver) > 0
          for: 5m
          labels: {severity: critical}
          annotations:
            summary: Pods do not start because the driver of their devices is gone.
            description: >-
              No ResourceSlice has the devices of {{ $value }} pods any more. Their Events DeviceDriverMissing name
              the driver. See whether its pod runs on their node; `dra doctor --node`, run there, finds what is
              wrong.
        - alert: DeviceEvictionsOverdue
          expr: max(dra_operator_eviction_overdue_seconds) > 300
          for: 1m
          labels: {severity: warning}
          annotations:
            summary: Pods are not evicted from tainted devices.
            description: >-
              An eviction has been due for over five minutes. `kubectl dra devices` shows the taints and their pods. The
              Event DeviceTaintEvictionBlocked of a pod names a budget or a webhook, and the condition of a rule says
              whether it is held. Otherwise see the mode in `/readyz` of the operator: maybe nobody evicts.
        - alert: EvictedPodsStuck
          expr: max(dra_operator_pods_stuck) > 0
          for: 10m
          labels: {severity: warning}
          annotations:
            summary: Pods that were evicted from tainted devices do not terminate.
            description: >-
              {{ $value }} pods keep their devices. Their Events DeviceTaintEvictionStuck name the reason: a
              finalizer, the kubelet or a long grace period. `kubectl dra doctor` finds claims that stay
              allocated.
        - alert: DeviceOperatorBlind
          # Rules are not served by every cluster.
          expr: >-
            max by (resource) (dra_operator_unwatched{resource!="devicetaintrules"}) > 0 or
            max by (resource) (dra_operator_watch_up{resource=~"pods|resourceclaims|resourceslices"}) == 0
          for: 10m
          labels: {severity: critical}
          annotations:
            summary: dragoman cannot watch {{ $labels.resource }}.
            description: >-
              Pods stay on tainted devices, and the other metrics are wrong. `/readyz` of the operator has the
              reason. Apply the manifests of the operator again if a permission is missing; `kubectl dra doctor`
              tells whether the cluster serves resource.k8s.io.
        - alert: DeviceOperatorDown
          expr: absent(dra_operator_leading == 1)
          for: 10m
          labels: {severity: critical}
          annotations:
            summary: No instance of dragoman's operator leads.
            description: >-
              Pods stay on tainted devices, and metrics of devices are missing. See the pods in the namespace
              dragoman-operator and their logs. `kubectl dra devices` and `kubectl dra doctor` work without the
              operator.
