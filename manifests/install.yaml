# Generated from the chart by `make manifests`. Do not edit.
---
# Source: dragoman/templates/operator.yaml
apiVersion: scheduling.k8s.io/v1
description: The highest priority below that of the system's pods. Its pods wait for
  room, and preempt none.
kind: PriorityClass
metadata:
  labels:
    app.kubernetes.io/part-of: dragoman
  name: dragoman-operator
preemptionPolicy: Never
value: 1000000000

---
# Source: dragoman/templates/namespaces.yaml
apiVersion: v1
kind: Namespace
metadata:
  name: "dragoman-system"
  labels:
    app.kubernetes.io/part-of: dragoman
    pod-security.kubernetes.io/enforce: privileged
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Prune=false

---
# Source: dragoman/templates/resourcequotas.yaml
apiVersion: v1
kind: ResourceQuota
metadata:
  name: "dragoman-driver"
  labels:
    app.kubernetes.io/part-of: dragoman
  namespace: "dragoman-system"
spec:
  hard: {pods: 1G}
  scopeSelector:
    matchExpressions:
      - {scopeName: PriorityClass, operator: In, values: [system-node-critical]}

---
# Source: dragoman/templates/driver-rbac.yaml
apiVersion: v1
kind: ServiceAccount
metadata:
  name: "dragoman-driver"
  labels:
    app.kubernetes.io/part-of: dragoman
  namespace: "dragoman-system"

---
# Source: dragoman/templates/operator-rbac.yaml
apiVersion: v1
kind: ServiceAccount
metadata:
  name: "dragoman-operator"
  labels:
    app.kubernetes.io/part-of: dragoman
  namespace: "dragoman-system"

---
# Source: dragoman/templates/crds.yaml
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  annotations:
    argocd.argoproj.io/sync-options: Prune=false
  labels:
    app.kubernetes.io/part-of: dragoman
  name: devicemaintenances.dragoman.internal
spec:
  group: dragoman.internal
  names:
    kind: DeviceMaintenance
    listKind: DeviceMaintenanceList
    plural: devicemaintenances
    singular: devicemaintenance
  scope: Cluster
  versions:
  - additionalPrinterColumns:
    - jsonPath: .status.phase
      name: Phase
      type: string
    - jsonPath: .status.devices
      name: Devices
      type: integer
    - jsonPath: .status.pods
      name: Pods
      type: integer
    - jsonPath: .spec.deadline
      name: Deadline
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - jsonPath: .spec.reason
      name: Reason
      priority: 1
      type: string
    - jsonPath: .status.message
      name: Message
      priority: 1
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: Takes devices out of service. New pods do not get them, and the
          pods that use them are evicted within their PodDisruptionBudgets. Delete
          it to put the devices back into service.
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            properties:
              name:
                maxLength: 63
                type: string
            type: object
          spec:
            description: Which devices are drained, and how fast.
            properties:
              deadline:
                description: From this time on, pods are evicted even if evict is
                  false. If the operator may delete pods, devices that are still in
                  use also get a NoExecute taint. kube-controller-manager then deletes
                  their pods, ignoring PodDisruptionBudgets.
                format: date-time
                type: string
              devices:
                description: A device is selected if it matches all fields of one
                  item. Items can be removed, but not added or changed.
                items:
                  minProperties: 1
                  properties:
                    device:
                      description: Name of the device in its pool.
                      maxLength: 63
                      minLength: 1
                      nullable: true
                      type: string
                    driver:
                      description: Name of the DRA driver.
                      maxLength: 63
                      minLength: 1
                      nullable: true
                      type: string
                    expression:
                      description: A CEL expression, as in the selectors of a DeviceClass.
                      maxLength: 10240
                      minLength: 1
                      nullable: true
                      type: string
                    node:
                      description: The node that the device belongs to.
                      maxLength: 253
                      minLength: 1
                      nullable: true
                      type: string
                    pciAddress:
                      description: Selects the card at this address, such as 0000:3b:00.0.
                        With uuid, only while no card has that UUID.
                      maxLength: 16
                      nullable: true
                      pattern: ^[0-9a-fA-F]{4,8}:[0-9a-fA-F]{2}:[0-9a-fA-F]{2}\.[0-7]$
                      type: string
                    pool:
                      description: Name of the pool.
                      maxLength: 253
                      minLength: 1
                      nullable: true
                      type: string
                    uuid:
                      description: Selects the card with this UUID, with all its partitions
                        and whatever they are called.
                      maxLength: 64
                      minLength: 1
                      nullable: true
                      type: string
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  x-kubernetes-validations:
                  - message: must have driver, pool, device, node or expression, or
                      uuid
                    rule: has(self.driver) || has(self.pool) || has(self.device) ||
                      has(self.node) || has(self.expression) || has(self.uuid)
                  - message: selects a card, so it cannot have device or expression
                    rule: '!(has(self.uuid) || has(self.pciAddress)) || !(has(self.device)
                      || has(self.expression))'
                  - message: has a pciAddress, which every node has; add node or pool
                    rule: '!has(self.pciAddress) || has(self.pool) || has(self.node)'
                maxItems: 128
                minItems: 1
                type: array
                x-kubernetes-validations:
                - message: items can only be removed; for other devices, create another
                    DeviceMaintenance
                  rule: size(self) <= size(oldSelf) && self.all(item, item in oldSelf)
              dryRun:
                default: false
                description: Only report in the status what would happen.
                nullable: true
                type: boolean
                x-kubernetes-validations:
                - message: the drain has begun; to cancel it, delete the DeviceMaintenance
                  rule: oldSelf || !self
              evict:
                description: If false, pods are not evicted but may finish, until
                  the deadline if there is one. The default is true.
                nullable: true
                type: boolean
              maxTerminating:
                default: 5
                description: How many pods of the devices may be terminating at a
                  time.
                maximum: 1000
                minimum: 1
                type: integer
              reason:
                description: Why the devices are out of service; shown in the Events
                  of evicted pods.
                maxLength: 512
                type: string
            required:
            - devices
            type: object
            x-kubernetes-preserve-unknown-fields: true
          status:
            description: The progress, written by dra-operator.
            properties:
              answered:
                description: The annotation dragoman.internal/asked, by which dra
                  drain sees that the operator runs.
                type: string
              conditions:
                description: Drained is true while no claim uses the devices.
                items:
                  properties:
                    lastTransitionTime:
                      description: When its status last changed.
                      format: date-time
                      type: string
                    message:
                      description: The same for people.
                      type: string
                    observedGeneration:
                      description: The generation that the condition is about.
                      type: integer
                    reason:
                      description: Why it has this status, in one word.
                      type: string
                    status:
                      description: True or False.
                      type: string
                    type:
                      description: The name of the condition.
                      type: string
                  required:
                  - type
                  - status
                  type: object
                type: array
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
              details:
                description: What the maintenance waits for; at most 20 items.
                items:
                  type: string
                type: array
              devices:
                description: Number of selected devices.
                type: integer
              evicted:
                description: Whether the eviction of any pod has begun.
                type: boolean
              evictedPods:
                description: For the maintenance of a repair, the first 100 pods whose
                  eviction has begun.
                items:
                  properties:
                    name:
                      description: Its name.
                      type: string
                    namespace:
                      description: The namespace of the pod.
                      type: string
                    owner:
                      description: Its controller, such as Job/train. A pod without
                        one was not replaced.
                      type: string
                    uid:
                      description: Its UID.
                      type: string
                  required:
                  - namespace
                  - name
                  - uid
                  type: object
                type: array
              evicting:
                description: UIDs of the pods whose eviction has begun.
                items:
                  type: string
                type: array
              message:
                description: The progress in one sentence.
                type: string
              observedGeneration:
                description: The generation that the status is about.
                type: integer
              phase:
                description: Pending, Draining, Cordoned, Done, DryRun or Refused.
                type: string
              pods:
                description: Number of pods that still use them.
                type: integer
            type: object
        required:
        - spec
        type: object
        x-kubernetes-preserve-unknown-fields: true
    served: true
    storage: true
    subresources:
      status: {}

---
# Source: dragoman/templates/crds.yaml
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  annotations:
    argocd.argoproj.io/sync-options: Prune=false
  labels:
    app.kubernetes.io/part-of: dragoman
  name: devicerepairpolicies.dragoman.internal
spec:
  group: dragoman.internal
  names:
    kind: DeviceRepairPolicy
    listKind: DeviceRepairPolicyList
    plural: devicerepairpolicies
    singular: devicerepairpolicy
  scope: Cluster
  versions:
  - additionalPrinterColumns:
    - jsonPath: .status.phase
      name: Phase
      type: string
    - jsonPath: .status.inRepair
      name: In-Repair
      type: integer
    - jsonPath: .status.failed
      name: Failed
      type: integer
    - jsonPath: .status.waiting
      name: Waiting
      type: integer
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - jsonPath: .status.message
      name: Message
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: Drains failed devices, repairs and tests them with pods, and
          puts them back into service. Durations are written as 90s, 1.5h or 1h30m.
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            properties:
              name:
                maxLength: 63
                type: string
            type: object
          spec:
            description: Which faults of which devices are repaired, and how.
            properties:
              attempts:
                description: How often repair and test are tried before the device
                  stays out. The default is 2.
                maximum: 10
                minimum: 1
                type: integer
              devices:
                description: A device is selected if it matches all fields of one
                  item. The default is all devices.
                items:
                  minProperties: 1
                  properties:
                    device:
                      description: Name of the device in its pool.
                      maxLength: 63
                      minLength: 1
                      nullable: true
                      type: string
                    driver:
                      description: Name of the DRA driver.
                      maxLength: 63
                      minLength: 1
                      nullable: true
                      type: string
                    expression:
                      description: A CEL expression, as in the selectors of a DeviceClass.
                      maxLength: 10240
                      minLength: 1
                      nullable: true
                      type: string
                    node:
                      description: The node that the device belongs to.
                      maxLength: 253
                      minLength: 1
                      nullable: true
                      type: string
                    pool:
                      description: Name of the pool.
                      maxLength: 253
                      minLength: 1
                      nullable: true
                      type: string
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                maxItems: 128
                minItems: 1
                nullable: true
                type: array
              drain:
                description: How the pods leave the devices; as in a DeviceMaintenance.
                properties:
                  deadline:
                    description: After this time pods are evicted, and deleted if
                      the operator may do that. The default is never.
                    pattern: ^([0-9]{1,9}([.][0-9]{1,9})?([hms]|ms))+$
                    type: string
                  evict:
                    description: If false, pods may finish, until the deadline. The
                      default is true.
                    nullable: true
                    type: boolean
                  maxTerminating:
                    description: How many pods of one repair may be terminating at
                      a time. The default is 5.
                    maximum: 1000
                    minimum: 1
                    type: integer
                type: object
                x-kubernetes-preserve-unknown-fields: true
              dryRun:
                description: Only report in the status what would happen.
                nullable: true
                type: boolean
              massFaultShare:
                description: If more than this share of the cards of one driver, and
                  more than two, fail within an hour, no repair starts until somebody
                  confirms it. The default is 50%, and 100% turns this off.
                pattern: ^(100|[0-9]{1,2})%$
                type: string
              maxFailed:
                description: How many Failed cards do not count for maxUnavailable,
                  as a number or as a share such as 5%. The default is 0, and no more
                  than 300 are left out. The cards that wait for the reboot of a node
                  count as one; for a share, those of only one node.
                x-kubernetes-int-or-string: true
              maxUnavailable:
                description: How many of the selected devices may be out of service,
                  as a number or as a share such as 10%. The default is 1, and no
                  more than 100 are.
                x-kubernetes-int-or-string: true
              pauseClients:
                description: Whether the driver and its other clients leave the node
                  while the repair pod runs. This includes restartDriver. Needs the
                  operator's --driver-daemonset; --client-daemonset names the others.
                nullable: true
                type: boolean
              relapseWindow:
                description: A device that fails again this soon after its return
                  stays out. The default is 1h.
                pattern: ^([0-9]{1,9}([.][0-9]{1,9})?([hms]|ms))+$
                type: string
              repair:
                description: A pod that repairs the device, on its node. It must exit
                  with 0.
                nullable: true
                properties:
                  exitCodes:
                    description: Exit codes by which the pod says that no reset can
                      help. Other codes fail the attempt.
                    nullable: true
                    properties:
                      needsReboot:
                        description: The node must reboot.
                        maximum: 125
                        minimum: 3
                        type: integer
                      needsReplacement:
                        description: The card must be replaced.
                        maximum: 125
                        minimum: 3
                        type: integer
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  template:
                    description: Name of a PodTemplate in the operator's --repair-namespace.
                    maxLength: 253
                    pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                    type: string
                  timeout:
                    description: The time limit of the pod. The default is 15m.
                    pattern: ^([0-9]{1,9}([.][0-9]{1,9})?([hms]|ms))+$
                    type: string
                required:
                - template
                type: object
                x-kubernetes-preserve-unknown-fields: true
              repeatedFaults:
                description: A card with so many faults in so many days, the present
                  one included, stays out. A node that needs so many reboots is asked
                  for no further one.
                nullable: true
                properties:
                  count:
                    description: The number of faults.
                    maximum: 100
                    minimum: 2
                    type: integer
                  days:
                    description: The number of days. Only faults whose DeviceRepairs
                      still exist are counted.
                    maximum: 3650
                    minimum: 1
                    type: integer
                required:
                - count
                - days
                type: object
                x-kubernetes-preserve-unknown-fields: true
              restartDriver:
                description: Whether the driver's pod on the node is replaced between
                  repair and test. Needs the operator's --driver-daemonset.
                nullable: true
                type: boolean
              retestAfterReboot:
                description: Whether a Failed card is tested again after its node
                  has rebooted, and a latched one is tested before it is reset.
                nullable: true
                type: boolean
              test:
                description: A pod that tests the device, on its node. It must exit
                  with 0.
                nullable: true
                properties:
                  deviceClassName:
                    description: If set, the containers get the device itself, by
                      a claim of this DeviceClass.
                    maxLength: 253
                    minLength: 1
                    nullable: true
                    type: string
                  template:
                    description: Name of a PodTemplate in the operator's --repair-namespace.
                    maxLength: 253
                    pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                    type: string
                  timeout:
                    description: The time limit of the pod. The default is 15m.
                    pattern: ^([0-9]{1,9}([.][0-9]{1,9})?([hms]|ms))+$
                    type: string
                required:
                - template
                type: object
                x-kubernetes-preserve-unknown-fields: true
              together:
                description: Which other devices of its pool are drained with a failed
                  device. The default is all of its card.
                properties:
                  attributes:
                    description: Those that have the same value in any of these attributes,
                      such as [uuid, parentUUID].
                    items:
                      maxLength: 96
                      minLength: 1
                      type: string
                    maxItems: 8
                    type: array
                  counterSets:
                    description: Those that consume from the same counter set. The
                      default is true.
                    type: boolean
                type: object
                x-kubernetes-preserve-unknown-fields: true
              waitTimeout:
                description: How long a repair waits for anything but pods and people,
                  such as for its card to be published. The default is 30m.
                pattern: ^([0-9]{1,9}([.][0-9]{1,9})?([hms]|ms))+$
                type: string
              when:
                description: What counts as a fault.
                properties:
                  alerts:
                    description: Firing alerts of the operator's Prometheus. They
                      always latch, and need a test.
                    items:
                      properties:
                        matchLabels:
                          additionalProperties:
                            maxLength: 253
                            nullable: true
                            type: string
                          description: Only alerts with these labels count.
                          maxProperties: 16
                          nullable: true
                          type: object
                        name:
                          description: The name of the alerting rule.
                          maxLength: 253
                          minLength: 1
                          type: string
                        needs:
                          description: What cures such a fault. With Reboot or Replacement
                            the card is drained, and not reset. The default is Reset.
                          enum:
                          - Reset
                          - Reboot
                          - Replacement
                          nullable: true
                          type: string
                        nodeLabel:
                          description: The label with the name of its node. The default
                            is hostname.
                          maxLength: 253
                          minLength: 1
                          type: string
                        pciAddressLabel:
                          description: The label with its PCI address. The default
                            is pci_bus_id.
                          maxLength: 253
                          minLength: 1
                          type: string
                        uuidLabel:
                          description: The label with the UUID of the card. The default
                            is UUID.
                          maxLength: 253
                          minLength: 1
                          type: string
                      required:
                      - name
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    maxItems: 16
                    minItems: 1
                    type: array
                  blind:
                    description: An alert that says that a card is not monitored,
                      or without the labels of a card, that none is. No card returns
                      while it is active, unless it has the label blind_to. Required
                      with alerts and pauseClients.
                    nullable: true
                    properties:
                      after:
                        description: The longest time that the alert needs to become
                          pending once metrics stop. After a pause, a card waits this
                          long, which proves a new scrape. The default is 2m.
                        pattern: ^([0-9]{1,9}([.][0-9]{1,9})?([hms]|ms))+$
                        type: string
                      alert:
                        description: The name of the alerting rule. Its labels are
                          read as those of the first item of alerts.
                        maxLength: 253
                        minLength: 1
                        type: string
                    required:
                    - alert
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  for:
                    description: How long the fault must have lasted. The default
                      is 1m.
                    pattern: ^([0-9]{1,9}([.][0-9]{1,9})?([hms]|ms))+$
                    type: string
                  latch:
                    description: Whether a fault counts from first sight until its
                      card is repaired, even if the driver forgets it.
                    nullable: true
                    type: boolean
                  taints:
                    description: Taints in ResourceSlices or from DeviceTaintRules.
                      Each item has a key or a keyPrefix.
                    items:
                      properties:
                        effects:
                          description: Only these effects count. The default is all,
                            even None.
                          items:
                            enum:
                            - None
                            - NoSchedule
                            - NoExecute
                            type: string
                          maxItems: 3
                          minItems: 1
                          nullable: true
                          type: array
                        key:
                          description: The key of the taint.
                          maxLength: 317
                          minLength: 1
                          type: string
                        keyPrefix:
                          description: All keys that begin with this count.
                          maxLength: 317
                          minLength: 1
                          type: string
                        needs:
                          description: What cures such a fault. With Reboot or Replacement
                            the card is drained, and not reset. The default is Reset.
                          enum:
                          - Reset
                          - Reboot
                          - Replacement
                          nullable: true
                          type: string
                        values:
                          description: Only these values count. The default is all.
                          items:
                            maxLength: 63
                            type: string
                          maxItems: 256
                          minItems: 1
                          nullable: true
                          type: array
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      x-kubernetes-validations:
                      - message: must have either key or keyPrefix
                        rule: has(self.key) != has(self.keyPrefix)
                    maxItems: 16
                    minItems: 1
                    type: array
                  unhealthy:
                    description: Whether Unhealthy in the status of a pod counts.
                    type: boolean
                type: object
                x-kubernetes-preserve-unknown-fields: true
                x-kubernetes-validations:
                - message: must have taints, alerts or unhealthy
                  rule: has(self.taints) || has(self.unhealthy) || has(self.alerts)
            required:
            - when
            type: object
            x-kubernetes-preserve-unknown-fields: true
          status:
            description: The progress, written by dra-operator.
            properties:
              conditions:
                description: Ready is true unless the policy is refused, or its alerts
                  are not known. CardMoved is present while another node publishes
                  a broken card, and ResetHangs while a reset that cannot be ended
                  keeps the clients off its node.
                items:
                  properties:
                    lastTransitionTime:
                      description: When its status last changed.
                      format: date-time
                      type: string
                    message:
                      description: The same for people.
                      type: string
                    observedGeneration:
                      description: The generation that the condition is about.
                      type: integer
                    reason:
                      description: Why it has this status, in one word.
                      type: string
                    status:
                      description: True or False.
                      type: string
                    type:
                      description: The name of the condition.
                      type: string
                  required:
                  - type
                  - status
                  type: object
                type: array
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
              daemonSets:
                description: The DaemonSets whose pod on its node a repair stops,
                  by the operator's settings.
                items:
                  properties:
                    driver:
                      description: For the cards of this driver.
                      type: string
                    name:
                      description: As NAMESPACE/NAME.
                      type: string
                  type: object
                type: array
              details:
                description: Failed devices that are not being repaired, and why;
                  at most 20 items.
                items:
                  type: string
                type: array
              failed:
                description: Number of repairs that were given up or wait for a retry.
                  Their devices stay out of service.
                type: integer
              inRepair:
                description: Number of repairs that go on.
                type: integer
              latched:
                description: The faults that count until their cards are repaired,
                  or a person dismisses them; at most 500.
                items:
                  properties:
                    bootID:
                      description: The boot ID of the node at that time.
                      type: string
                    device:
                      description: The device, by its name at the time of the fault.
                      type: string
                    driver:
                      description: The driver of the card.
                      type: string
                    fault:
                      description: What the source of the fault said.
                      type: string
                    fromPods:
                      description: Whether the status of a pod reported it.
                      type: boolean
                    holds:
                      description: What is kept out of service, first the card itself.
                      items:
                        properties:
                          device:
                            description: A device that is tainted by its name.
                            type: string
                          node:
                            description: The node of a card, if the pool has another
                              name.
                            type: string
                          pciAddress:
                            description: Its address, which counts while the UUID
                              is not published.
                            type: string
                          uuid:
                            description: The UUID of a card.
                            type: string
                        type: object
                      minItems: 1
                      type: array
                    latest:
                      description: When the card's newest fault began, according to
                        its source.
                      format: date-time
                      type: string
                    maintenanceUID:
                      description: Set once the cordon exists. If it is then missing,
                        the fault is dismissed.
                      type: string
                    name:
                      description: The name by which it is dismissed; also that of
                        its cordon.
                      type: string
                    needs:
                      description: Reboot or Replacement; absent if a reset can cure
                        the fault.
                      type: string
                    node:
                      description: Its node.
                      type: string
                    nodeDeletedAt:
                      description: When the Node was found deleted.
                      format: date-time
                      type: string
                    pool:
                      description: Its pool.
                      type: string
                    since:
                      description: When the operator first saw it.
                      format: date-time
                      type: string
                  required:
                  - name
                  - driver
                  - pool
                  - device
                  - holds
                  - fault
                  - since
                  type: object
                type: array
              massFault:
                description: The last time that too many cards failed together.
                properties:
                  drivers:
                    description: Whose cards have failed.
                    items:
                      type: string
                    type: array
                  message:
                    description: How many have failed.
                    type: string
                  number:
                    description: The value of the annotation dragoman/confirmed that
                      lets repairs start.
                    type: integer
                  state:
                    description: Held, Confirmed or Over.
                    type: string
                required:
                - number
                - state
                - drivers
                - message
                type: object
              message:
                description: The progress in one sentence.
                type: string
              observedGeneration:
                description: The generation that the status is about.
                type: integer
              phase:
                description: Watching, Repairing, Braking, Held, DryRun or Refused.
                type: string
              repairs:
                description: The devices that are out of service, and those that returned
                  within relapseWindow.
                items:
                  properties:
                    attempt:
                      description: The number of the attempt, from 1.
                      type: integer
                    bootID:
                      description: The boot ID of the node, as last seen.
                      type: string
                    calledOff:
                      description: Whether it was called off.
                      type: boolean
                    clientsReadyAt:
                      description: When the clients were ready after the last pause.
                      format: date-time
                      type: string
                    crashes:
                      description: How often the node has gone down under the reset
                        or test.
                      type: integer
                    device:
                      description: The failed device, by its present name.
                      type: string
                    devices:
                      description: The names of all devices that are drained with
                        it.
                      items:
                        type: string
                      type: array
                    driver:
                      description: The driver of the card.
                      type: string
                    driverPodUID:
                      description: The driver's pod that is being replaced. Meanwhile
                        no other repair starts a pod on the node.
                      type: string
                    failedAt:
                      description: When the fault began.
                      format: date-time
                      type: string
                    fault:
                      description: What the source of the fault said.
                      type: string
                    fromPods:
                      description: Whether only the status of pods reported the fault.
                      type: boolean
                    healthy:
                      description: Whether the status of a pod has called the card
                        Healthy in this attempt.
                      type: boolean
                    holds:
                      description: What is kept out of service, first the card itself.
                      items:
                        properties:
                          device:
                            description: A device that is tainted by its name.
                            type: string
                          node:
                            description: The node of a card, if the pool has another
                              name.
                            type: string
                          pciAddress:
                            description: Its address, which counts while the UUID
                              is not published.
                            type: string
                          uuid:
                            description: The UUID of a card.
                            type: string
                        type: object
                      type: array
                    hopeless:
                      description: The message for a card that no reset can help,
                        and that stays out once it is drained.
                      type: string
                    latched:
                      description: Whether the fault was latched, so that its silence
                        is no recovery.
                      type: boolean
                    maintenance:
                      description: The name of its DeviceMaintenance, and of its DeviceRepair.
                      type: string
                    maintenanceUID:
                      description: Set once the maintenance exists. If it is then
                        missing, a person has returned the card.
                      type: string
                    message:
                      description: What the repair waits for, or why it ended.
                      type: string
                    mode:
                      description: TestOnly, or TestFirst if a reset follows a failed
                        test; absent if the card is reset and then tested.
                      type: string
                    needsPerson:
                      description: Why a Failed repair waits for a person, and not
                        just for its retry, a reboot or the vendor.
                      type: string
                    needsReboot:
                      description: Whether the card needs a reboot in this boot, whatever
                        its reason says, so that the driver is not stopped.
                      type: boolean
                    newFaultAt:
                      description: When such a fault began.
                      format: date-time
                      type: string
                    node:
                      description: Its node.
                      type: string
                    nodeDeletedAt:
                      description: When the Node was found deleted. Since then the
                        repair does not count for maxUnavailable.
                      format: date-time
                      type: string
                    nodeSeen:
                      description: Whether the Node has existed during the repair.
                      type: boolean
                    ofNode:
                      description: Whether the fault only showed that the node needs
                        a reboot, so that it does not count against the card.
                      type: boolean
                    overrun:
                      description: Whether it has run for longer than its timeout.
                      type: boolean
                    pause:
                      description: Present from the beginning of a pause until the
                        clients are ready again.
                      properties:
                        clients:
                          description: The DaemonSets that had a pod on the node,
                            as NAMESPACE/NAME; the last is the driver.
                          items:
                            type: string
                          type: array
                        endedAt:
                          description: Since when the clients may come back.
                          format: date-time
                          type: string
                        since:
                          description: When the pause began.
                          format: date-time
                          type: string
                      required:
                      - since
                      - clients
                      type: object
                    pendingReason:
                      description: Why that pod has not started.
                      type: string
                    phase:
                      description: How far the repair has come.
                      enum:
                      - Draining
                      - Repairing
                      - Restarting
                      - Testing
                      - Recovering
                      - Returning
                      - Returned
                      - Failed
                      type: string
                    podBootID:
                      description: The boot ID under which the pod was created, until
                        the node is known to have outlived it.
                      type: string
                    podStartedAt:
                      description: When a container of the present pod was first seen
                        running.
                      format: date-time
                      type: string
                    podUID:
                      description: Set once the pod of the phase exists.
                      type: string
                    pool:
                      description: Its pool.
                      type: string
                    probing:
                      description: Whether the present pod only waits for such a status.
                      type: boolean
                    reason:
                      description: Why the repair has failed, or will fail once the
                        card is drained; as in a DeviceRepair.
                      type: string
                    rebooted:
                      description: Whether the node has rebooted since the card needed
                        that. It then asks for no further reboot.
                      type: boolean
                    repairedAt:
                      description: When the reset of this attempt ended. A fault that
                        begins later is a new one.
                      format: date-time
                      type: string
                    replacedBy:
                      description: The UUID of the card that is now in its slot.
                      type: string
                    restarted:
                      description: Whether this attempt is past its restart of the
                        driver.
                      type: boolean
                    retests:
                      description: How many of them were tests on an Unhealthy device,
                        or failed tests after a boot.
                      type: integer
                    retries:
                      description: How often such trouble has postponed the repair.
                      type: integer
                    retryAfterReboot:
                      description: Whether the retry waits for a reboot of the node.
                      type: boolean
                    retryAt:
                      description: Set while the repair is Failed for trouble of the
                        cluster. It goes on by itself from this time.
                      format: date-time
                      type: string
                    retryStops:
                      description: When retries have stopped the clients of the node.
                      items:
                        format: date-time
                        type: string
                      type: array
                    revocable:
                      description: Whether the repair is called off if its fault goes.
                      type: boolean
                    run:
                      description: How many pods of this attempt were repeated.
                      type: integer
                    since:
                      description: When the phase began, or its pod was created.
                      format: date-time
                      type: string
                    startedAt:
                      description: When the repair began.
                      format: date-time
                      type: string
                    successor:
                      description: The repair that takes over the card or its slot.
                      type: string
                    tested:
                      description: Whether the card has passed the test of this attempt.
                      type: boolean
                    trigger:
                      description: Manual or Replacement; absent if a fault began
                        the repair.
                      type: string
                    troubleSince:
                      description: When it first did.
                      format: date-time
                      type: string
                    unhealthy:
                      description: What the status of the test pod last said against
                        the card.
                      type: string
                    uuid:
                      description: The UUID of the card. It never changes.
                      type: string
                    verdict:
                      description: Whether the repair is Failed by the card's own
                        result. Earlier releases do not say so.
                      type: boolean
                    void:
                      description: Why the present pod does not count, and is repeated.
                      type: string
                    waitingSince:
                      description: Since when waitTimeout runs.
                      format: date-time
                      type: string
                  required:
                  - driver
                  - pool
                  - device
                  - maintenance
                  - phase
                  - since
                  - fault
                  type: object
                type: array
              waiting:
                description: Number of failed devices that wait because of maxUnavailable
                  or a mass fault.
                type: integer
            type: object
        required:
        - spec
        type: object
        x-kubernetes-preserve-unknown-fields: true
    served: true
    storage: true
    subresources:
      status: {}

---
# Source: dragoman/templates/crds.yaml
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  annotations:
    argocd.argoproj.io/sync-options: Prune=false
  labels:
    app.kubernetes.io/part-of: dragoman
  name: devicerepairs.dragoman.internal
spec:
  group: dragoman.internal
  names:
    kind: DeviceRepair
    listKind: DeviceRepairList
    plural: devicerepairs
    singular: devicerepair
  scope: Cluster
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.policy
      name: Policy
      type: string
    - jsonPath: .spec.card.node
      name: Node
      type: string
    - jsonPath: .spec.card.device
      name: Device
      type: string
    - jsonPath: .status.phase
      name: Phase
      type: string
    - jsonPath: .status.reason
      name: Reason
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - jsonPath: .spec.fault.message
      name: Fault
      type: string
    - jsonPath: .spec.card.uuid
      name: UUID
      priority: 1
      type: string
    - jsonPath: .status.message
      name: Message
      priority: 1
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: One repair of one card, and afterwards its history. The operator
          creates one for each repair that starts; dra repair start creates one to
          ask for a repair. Deleting it returns no card.
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            properties:
              name:
                maxLength: 54
                pattern: ^repair-[-a-z0-9]*$
                type: string
            type: object
          spec:
            description: Which card is repaired, by which policy, and why. It cannot
              be changed.
            properties:
              card:
                description: The card. It is found by its UUID, or else by its address,
                  or else by the name of the device.
                properties:
                  device:
                    description: The name of one of its devices when the repair began.
                    maxLength: 63
                    minLength: 1
                    type: string
                  driver:
                    description: Name of the DRA driver.
                    maxLength: 63
                    minLength: 1
                    type: string
                  node:
                    description: Its node.
                    maxLength: 253
                    type: string
                  pciAddress:
                    description: Its PCI address.
                    maxLength: 64
                    type: string
                  pool:
                    description: Name of the pool.
                    maxLength: 253
                    minLength: 1
                    type: string
                  uuid:
                    description: Its UUID.
                    maxLength: 64
                    type: string
                required:
                - driver
                - pool
                - device
                type: object
              fault:
                description: Why the card is repaired.
                properties:
                  bootID:
                    description: 'If it needed a reboot: the boot ID of the node at
                      the fault.'
                    maxLength: 63
                    type: string
                  fromPods:
                    description: Whether only the status of pods reported it.
                    type: boolean
                  message:
                    description: What the source of the fault or the person said.
                    maxLength: 1024
                    type: string
                  ofNode:
                    description: Whether it only showed that the node needs a reboot,
                      so that it does not count against the card.
                    type: boolean
                  time:
                    description: When the fault began.
                    format: date-time
                    type: string
                type: object
              ignoreDryRun:
                description: Whether the repair runs although its policy has dryRun.
                  The card must be unused.
                type: boolean
              policy:
                description: The name of the DeviceRepairPolicy whose pods and limits
                  apply.
                maxLength: 63
                pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                type: string
              testOnly:
                description: Whether the card is tested without a reset.
                nullable: true
                type: boolean
              trigger:
                description: What began the repair. Only Manual asks for one; the
                  others are written by the operator. The default is Manual.
                enum:
                - Manual
                - Fault
                - Replacement
                type: string
            required:
            - policy
            - card
            type: object
            x-kubernetes-preserve-unknown-fields: true
            x-kubernetes-validations:
            - message: the spec of a DeviceRepair cannot be changed; create another
                one
              rule: self == oldSelf
          status:
            description: The progress, written by dra-operator.
            properties:
              attempts:
                description: The attempts that have run a pod.
                items:
                  properties:
                    number:
                      description: The number of the attempt, from 1.
                      type: integer
                    pods:
                      description: Its pods, in their order.
                      items:
                        properties:
                          exitCode:
                            description: The exit code of its container.
                            type: integer
                          message:
                            description: Its last words, or why it has not started.
                            type: string
                          name:
                            description: The name of the pod.
                            type: string
                          result:
                            description: Its phase, or Deleted if it went before it
                              had ended.
                            type: string
                          role:
                            description: repair, test or probe.
                            type: string
                          startTime:
                            description: When it was created.
                            format: date-time
                            type: string
                        required:
                        - name
                        - role
                        - result
                        type: object
                      type: array
                  required:
                  - number
                  - pods
                  type: object
                type: array
              completionTime:
                description: When it reached its outcome. Not set while it waits for
                  a retry or for a reboot that is asked for.
                format: date-time
                type: string
              conditions:
                description: Finished is true once the repair has an outcome, and
                  Returned if that is success. OutOfService is true while its card
                  stays tainted. Paused is true while it is suspended, because its
                  policy is missing, has a mistake or is a dry run.
                items:
                  properties:
                    lastTransitionTime:
                      description: When its status last changed.
                      format: date-time
                      type: string
                    message:
                      description: The same for people.
                      type: string
                    observedGeneration:
                      description: The generation that the condition is about.
                      type: integer
                    reason:
                      description: Why it has this status, in one word.
                      type: string
                    status:
                      description: True or False.
                      type: string
                    type:
                      description: The name of the condition.
                      type: string
                  required:
                  - type
                  - status
                  type: object
                type: array
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
              evictedPods:
                description: The first 100 pods that were evicted from the card.
                items:
                  properties:
                    name:
                      description: Its name.
                      type: string
                    namespace:
                      description: The namespace of the pod.
                      type: string
                    owner:
                      description: Its controller, such as Job/train. A pod without
                        one was not replaced.
                      type: string
                    uid:
                      description: Its UID.
                      type: string
                  required:
                  - namespace
                  - name
                  - uid
                  type: object
                type: array
              message:
                description: What the repair waits for, or why it ended.
                type: string
              phase:
                description: Pending, Draining, Repairing, Restarting, Testing, Recovering,
                  Returning, Returned, Failed, Cancelled or Refused.
                type: string
              progress:
                description: While the card is out, a copy of the repair's item in
                  status.repairs of its policy. A new policy of that name goes on
                  from it.
                type: object
                x-kubernetes-preserve-unknown-fields: true
              reason:
                description: Why the repair is Failed or Cancelled, in one word such
                  as NeedsReboot.
                type: string
              startTime:
                description: When the repair began.
                format: date-time
                type: string
            type: object
        required:
        - spec
        type: object
    served: true
    storage: true
    subresources:
      status: {}

---
# Source: dragoman/templates/driver-rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: "dragoman-driver"
  labels:
    app.kubernetes.io/part-of: dragoman
rules:
  - {apiGroups: [""], resources: [nodes], verbs: [get]}
  - {apiGroups: [resource.k8s.io], resources: [resourceclaims], verbs: [get, list]}
  - {apiGroups: [resource.k8s.io], resources: [resourceslices], verbs: [get, list, watch, create, update, delete]}
  # The resources of dragoman.internal do not exist. The admission policy asks for these permissions.
  - {apiGroups: [dragoman.internal], resources: [policies], resourceNames: [driver], verbs: [obey]}
  - {apiGroups: [dragoman.internal], resources: [drivers], resourceNames: ["host.dragoman.internal"], verbs: [publish]}

---
# Source: dragoman/templates/operator-rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: "dragoman-operator"
  labels:
    app.kubernetes.io/part-of: dragoman
rules:
  - {apiGroups: [""], resources: [pods], verbs: [list, watch]}
  - {apiGroups: [""], resources: [pods/eviction], verbs: [create]}
  - {apiGroups: [policy], resources: [poddisruptionbudgets], verbs: [list]}
  - {apiGroups: [events.k8s.io], resources: [events], verbs: [create]}
  - {apiGroups: [resource.k8s.io], resources: [resourceclaims], verbs: [list, watch]}
  - {apiGroups: [resource.k8s.io], resources: [resourceslices], verbs: [get, list, watch]}
  - {apiGroups: [resource.k8s.io], resources: [devicetaintrules], verbs: [get, list, watch, create, delete]}
  - {apiGroups: [dragoman.internal], resources: [devicemaintenances], verbs: [get, list, watch]}
  - {apiGroups: [dragoman.internal], resources: [devicemaintenances/status], verbs: [patch]}
  - apiGroups: [apiextensions.k8s.io]
    resources: [customresourcedefinitions]
    resourceNames: [devicemaintenances.dragoman.internal]
    verbs: [get]
  # This resource does not exist. The admission policy applies to whoever has this permission.
  - {apiGroups: [dragoman.internal], resources: [policies], resourceNames: [operator], verbs: [obey]}
  - {apiGroups: [resource.k8s.io], resources: [devicetaintrules/status], verbs: [patch]}
  - {apiGroups: [resource.k8s.io], resources: [deviceclasses], verbs: [list]}

---
# Source: dragoman/templates/driver-rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: "dragoman-driver"
  labels:
    app.kubernetes.io/part-of: dragoman
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: dragoman-driver
subjects:
  - kind: ServiceAccount
    name: dragoman-driver
    namespace: "dragoman-system"

---
# Source: dragoman/templates/operator-rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: "dragoman-operator"
  labels:
    app.kubernetes.io/part-of: dragoman
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: dragoman-operator
subjects:
  - kind: ServiceAccount
    name: dragoman-operator
    namespace: "dragoman-system"

---
# Source: dragoman/templates/driver-rbac.yaml
# Events about the Node are created in the namespace default.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: "dragoman-driver-events"
  labels:
    app.kubernetes.io/part-of: dragoman
  namespace: default
rules:
  - {apiGroups: [events.k8s.io], resources: [events], verbs: [create]}

---
# Source: dragoman/templates/operator-rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: "dragoman-operator"
  labels:
    app.kubernetes.io/part-of: dragoman
  namespace: "dragoman-system"
rules:
  - {apiGroups: [coordination.k8s.io], resources: [leases], verbs: [create]}
  - {apiGroups: [coordination.k8s.io], resources: [leases], resourceNames: [dragoman-operator], verbs: [get, update]}

---
# Source: dragoman/templates/driver-rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: "dragoman-driver-events"
  labels:
    app.kubernetes.io/part-of: dragoman
  namespace: default
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: dragoman-driver-events
subjects:
  - kind: ServiceAccount
    name: dragoman-driver
    namespace: "dragoman-system"

---
# Source: dragoman/templates/operator-rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: "dragoman-operator"
  labels:
    app.kubernetes.io/part-of: dragoman
  namespace: "dragoman-system"
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: dragoman-operator
subjects:
  - kind: ServiceAccount
    name: dragoman-operator
    namespace: "dragoman-system"

---
# Source: dragoman/templates/driver.yaml
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: "dragoman-driver"
  labels:
    app.kubernetes.io/name: dragoman-driver
    app.kubernetes.io/part-of: dragoman
  namespace: "dragoman-system"
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: dragoman-driver
  updateStrategy:
    type: RollingUpdate
    rollingUpdate:
      maxSurge: 0
      maxUnavailable: 1
  template:
    metadata:
      labels:
        app.kubernetes.io/name: dragoman-driver
        app.kubernetes.io/part-of: dragoman
    spec:
      serviceAccountName: dragoman-driver
      nodeSelector:
        kubernetes.io/os: linux
      priorityClassName: system-node-critical
      tolerations:
      - operator: Exists
      terminationGracePeriodSeconds: 40
      containers:
        - name: driver
          image: "localhost/dragoman:dev"
          imagePullPolicy: IfNotPresent
          args:
            - --profile=host
            - --http-address=:8080
            - --option=dev=/host/dev
            - --option=sets=/etc/dragoman/sets.yaml
            - --option=cdi=/host/etc/cdi
          env:
            - name: DRA_DRIVER_NODE_NAME
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
            - name: DRA_DRIVER_POD_UID
              valueFrom: {fieldRef: {fieldPath: metadata.uid}}
            - name: DRA_DRIVER_KUBELET_ROOT
              value: "/var/lib/kubelet"
            - name: DRA_DRIVER_CDI_DIR
              value: "/var/run/cdi"
            - name: DRA_DRIVER_REGISTRATION_TIMEOUT
              value: "60"
          ports:
            - name: probes
              containerPort: 8080
          startupProbe:
            tcpSocket: {port: probes}
            periodSeconds: 1
            failureThreshold: 300
          livenessProbe:
            httpGet: {path: /healthz, port: probes}
            periodSeconds: 20
            timeoutSeconds: 5
            failureThreshold: 3
          readinessProbe:
            httpGet: {path: /readyz, port: probes}
            periodSeconds: 2
            timeoutSeconds: 5
          resources:
            limits:
              memory: 300Mi
            requests:
              cpu: 20m
              memory: 100Mi
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
            runAsUser: 0
            seLinuxOptions:
              type: spc_t
            seccompProfile:
              type: RuntimeDefault
          volumeMounts:
            - {name: plugin, mountPath: "/var/lib/kubelet/plugins/host.dragoman.internal"}
            - {name: registry, mountPath: "/var/lib/kubelet/plugins_registry"}
            - {name: cdi, mountPath: "/var/run/cdi"}
            - {name: dev, mountPath: /host/dev, readOnly: true}
            - {name: plugin-users, mountPath: "/var/lib/kubelet/pod-resources", readOnly: true}
            - {name: sets, mountPath: /etc/dragoman, readOnly: true}
            - {name: vendor-specs, mountPath: /host/etc/cdi, readOnly: true}
      volumes:
        - name: plugin
          hostPath: {path: "/var/lib/kubelet/plugins/host.dragoman.internal", type: DirectoryOrCreate}
        - name: registry
          hostPath: {path: "/var/lib/kubelet/plugins_registry", type: DirectoryOrCreate}
        - name: cdi
          hostPath: {path: "/var/run/cdi", type: DirectoryOrCreate}
        - name: dev
          hostPath: {path: /dev, type: Directory}
        - name: plugin-users
          hostPath: {path: "/var/lib/kubelet/pod-resources", type: DirectoryOrCreate}
        - name: sets
          configMap: {name: dragoman-device-sets, optional: true}
        - name: vendor-specs
          hostPath: {path: "/etc/cdi", type: DirectoryOrCreate}

---
# Source: dragoman/templates/operator.yaml
apiVersion: apps/v1
kind: Deployment
metadata:
  name: "dragoman-operator"
  labels:
    app.kubernetes.io/name: dragoman-operator
    app.kubernetes.io/part-of: dragoman
  namespace: "dragoman-system"
spec:
  replicas: 2
  selector:
    matchLabels:
      app.kubernetes.io/name: dragoman-operator
  strategy:
    type: RollingUpdate
    rollingUpdate: {maxSurge: 0, maxUnavailable: 1}
  template:
    metadata:
      labels:
        app.kubernetes.io/name: dragoman-operator
        app.kubernetes.io/part-of: dragoman
    spec:
      serviceAccountName: dragoman-operator
      nodeSelector:
        kubernetes.io/os: linux
      priorityClassName: dragoman-operator
      terminationGracePeriodSeconds: 45
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: dragoman-operator
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: operator
          image: "localhost/dragoman:dev"
          imagePullPolicy: IfNotPresent
          command: [dra-operator]
          args:
            - --mode=auto
            - --http-address=:8080
          env:
            - name: DRA_OPERATOR_IDENTITY
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: DRA_OPERATOR_LEASE_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
          ports:
            - name: probes
              containerPort: 8080
          startupProbe:
            httpGet: {path: /healthz, port: probes}
            periodSeconds: 1
            failureThreshold: 300
          livenessProbe:
            httpGet: {path: /healthz, port: probes}
            periodSeconds: 20
            timeoutSeconds: 15
            failureThreshold: 3
          readinessProbe:
            httpGet: {path: /readyz, port: probes}
            periodSeconds: 5
            timeoutSeconds: 5
          resources:
            limits:
              memory: 700Mi
            requests:
              cpu: 50m
              memory: 200Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}

---
# Source: dragoman/templates/devices.yaml
apiVersion: resource.k8s.io/v1
kind: DeviceClass
metadata:
  name: "host-fuse"
  labels:
    app.kubernetes.io/part-of: dragoman
spec:
  extendedResourceName: devic.es/fuse
  selectors:
    - cel:
        expression: device.driver == 'host.dragoman.internal' && device.attributes['host.dragoman.internal'].set == 'fuse'

---
# Source: dragoman/templates/devices.yaml
apiVersion: resource.k8s.io/v1
kind: DeviceClass
metadata:
  name: "host-kvm"
  labels:
    app.kubernetes.io/part-of: dragoman
spec:
  extendedResourceName: devic.es/kvm
  selectors:
    - cel:
        expression: device.driver == 'host.dragoman.internal' && device.attributes['host.dragoman.internal'].set == 'kvm'

---
# Source: dragoman/templates/devices.yaml
apiVersion: resource.k8s.io/v1
kind: DeviceClass
metadata:
  name: "host-render"
  labels:
    app.kubernetes.io/part-of: dragoman
spec:
  extendedResourceName: devic.es/render
  selectors:
    - cel:
        expression: device.driver == 'host.dragoman.internal' && device.attributes['host.dragoman.internal'].set == 'render'

---
# Source: dragoman/templates/devices.yaml
apiVersion: resource.k8s.io/v1
kind: DeviceClass
metadata:
  name: "host-tun"
  labels:
    app.kubernetes.io/part-of: dragoman
spec:
  extendedResourceName: devic.es/tun
  selectors:
    - cel:
        expression: device.driver == 'host.dragoman.internal' && device.attributes['host.dragoman.internal'].set == 'tun'

---
# Source: dragoman/templates/operator.yaml
# The operator would create it, but then an uninstall would leave it behind.
apiVersion: coordination.k8s.io/v1
kind: Lease
metadata:
  name: "dragoman-operator"
  labels:
    app.kubernetes.io/part-of: dragoman
  namespace: "dragoman-system"

---
# Source: dragoman/templates/driver-rbac.yaml
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  labels:
    app.kubernetes.io/part-of: dragoman
  name: dragoman-driver-own-slices
spec:
  failurePolicy: Fail
  matchConditions:
  - expression: request.userInfo.username.endsWith(':dragoman-driver') || authorizer.group('dragoman.internal').resource('policies').name('driver').check('obey').allowed()
      && !authorizer.group('dragoman.internal').resource('policies').name('driver').check('*').allowed()
    name: by-the-driver
  matchConstraints:
    resourceRules:
    - apiGroups:
      - resource.k8s.io
      apiVersions:
      - v1
      - v1beta1
      - v1beta2
      operations:
      - CREATE
      - UPDATE
      - DELETE
      resources:
      - resourceslices
  validations:
  - expression: variables.node != ''
    message: the token has no node name; use a token that is bound to the pod of the
      driver
  - expression: variables.slice.spec.?nodeName.orValue('') == variables.node
    messageExpression: '''a driver on node '' + variables.node + '' may write slices
      of that node only'''
  - expression: authorizer.group('dragoman.internal').resource('drivers').name(variables.slice.spec.driver).check('publish').allowed()
    messageExpression: '''this service account may not write slices of driver '' +
      variables.slice.spec.driver + ''; name the driver in its ClusterRole, for the
      resource drivers of dragoman.internal'''
  - expression: request.operation == 'DELETE' || object.spec.pool.name.split('/')[0]
      == variables.node || authorizer.group('dragoman.internal').resource('pools').name(object.spec.pool.name).check('publish').allowed()
    messageExpression: '''a driver on node '' + variables.node + '' may not write
      pool '' + object.spec.pool.name + ''; name the pool '' + variables.node + ''
      or '' + variables.node + ''/SUFFIX, or set driver.allowOtherPoolNames'''
  variables:
  - expression: request.userInfo.?extra[?'authentication.kubernetes.io/node-name'][?0].orValue('')
    name: node
  - expression: 'request.operation == ''DELETE'' ? oldObject : object'
    name: slice

---
# Source: dragoman/templates/driver-rbac.yaml
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  labels:
    app.kubernetes.io/part-of: dragoman
  name: dragoman-driver-claim-status
spec:
  failurePolicy: Fail
  matchConditions:
  - expression: request.userInfo.username != 'system:kube-scheduler' && (request.userInfo.username.endsWith(':dragoman-driver')
      || authorizer.group('dragoman.internal').resource('policies').name('driver').check('obey').allowed()
      && !authorizer.group('dragoman.internal').resource('policies').name('driver').check('*').allowed())
    name: by-the-driver
  matchConstraints:
    resourceRules:
    - apiGroups:
      - resource.k8s.io
      apiVersions:
      - v1
      - v1beta1
      - v1beta2
      operations:
      - UPDATE
      resources:
      - resourceclaims/status
  validations:
  - expression: object.?status.?allocation == oldObject.?status.?allocation && object.?status.?reservedFor
      == oldObject.?status.?reservedFor
    message: a driver may not change status.allocation or status.reservedFor of a
      claim
  - expression: variables.drivers.all(driver, driver == variables.drivers[0])
    message: a driver may change status.devices of only one driver in a request
  - expression: size(variables.drivers) == 0 || variables.onThisNode || variables.mayOnAnyNode
    message: a driver may change status.devices only of claims that are allocated
      to the node in its token
  - expression: size(variables.drivers) == 0 || variables.mayPublish || variables.mayOnItsNode
      || variables.mayOnAnyNode
    messageExpression: '''this service account may not change status.devices of driver
      '' + variables.drivers[0] + ''; name the driver in its ClusterRole, for the
      resource resourceclaims/driver'''
  variables:
  - expression: oldObject.?status.?devices.orValue([])
    name: before
  - expression: object.?status.?devices.orValue([])
    name: after
  - expression: variables.after.filter(entry, !(entry in variables.before)).map(entry,
      entry.driver) + variables.before.filter(entry, !(entry in variables.after)).map(entry,
      entry.driver)
    name: drivers
  - expression: object.?status.?allocation.?nodeSelector.?nodeSelectorTerms.orValue([]).map(term,
      term.?matchFields.orValue([]).map(field, [field.key, field.operator] + field.?values.orValue([])))
      == [[['metadata.name', 'In', request.userInfo.?extra[?'authentication.kubernetes.io/node-name'][?0].orValue('')]]]
    name: onThisNode
  - expression: authorizer.group('dragoman.internal').resource('drivers').name(variables.drivers[0]).check('publish').allowed()
    name: mayPublish
  - expression: authorizer.group('resource.k8s.io').resource('resourceclaims').subresource('driver').namespace(request.namespace)
      .name(variables.drivers[0]).check('associated-node:patch').allowed()
    name: mayOnItsNode
  - expression: authorizer.group('resource.k8s.io').resource('resourceclaims').subresource('driver').namespace(request.namespace)
      .name(variables.drivers[0]).check('arbitrary-node:patch').allowed()
    name: mayOnAnyNode

---
# Source: dragoman/templates/operator-rbac.yaml
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  labels:
    app.kubernetes.io/part-of: dragoman
  name: dragoman-operator-own-rules
spec:
  failurePolicy: Fail
  matchConditions:
  - expression: request.userInfo.username.endsWith(':dragoman-operator') || authorizer.group('dragoman.internal').resource('policies').name('operator').check('obey').allowed()
      && !authorizer.group('dragoman.internal').resource('policies').name('operator').check('*').allowed()
    name: by-the-operator
  matchConstraints:
    resourceRules:
    - apiGroups:
      - resource.k8s.io
      apiVersions:
      - v1
      - v1beta2
      - v1alpha3
      operations:
      - CREATE
      - UPDATE
      - DELETE
      resources:
      - devicetaintrules
  validations:
  - expression: request.operation != 'UPDATE' || object.metadata.?finalizers.orValue([])
      == oldObject.metadata.?finalizers.orValue([]) || object.metadata.?finalizers.orValue([])
      == oldObject.metadata.?finalizers.orValue([]).filter(name, !name.startsWith('kopf.zalando.org/'))
    message: the operator may not set the finalizers of a rule, since a deleted rule
      would go on evicting; use kopf.on.event
  - expression: request.operation != 'UPDATE' || object.spec == oldObject.spec &&
      object.metadata.?labels == oldObject.metadata.?labels && object.metadata.?ownerReferences
      == oldObject.metadata.?ownerReferences && [variables.annotations, variables.oldAnnotations].all(annotations,
      annotations.all(key, key.startsWith('kopf.zalando.org/') || variables.annotations[?key]
      == variables.oldAnnotations[?key]))
    message: the operator may change nothing of a rule but the annotations that begin
      with kopf.zalando.org/
  - expression: request.operation == 'UPDATE' || variables.rule.metadata.name.startsWith('dragoman-')
    messageExpression: '''the operator may write only its own rules, not '' + variables.rule.metadata.name'
  - expression: request.operation != 'CREATE' || variables.rule.spec.taint.effect
      in ['None', 'NoSchedule'] || variables.ofMaintenance
    messageExpression: '''the operator may not create a rule with effect '' + variables.rule.spec.taint.effect'
  - expression: request.operation != 'CREATE' || variables.rule.spec.taint.effect
      in ['None', 'NoSchedule'] || authorizer.group('').resource('pods').check('delete').allowed()
    message: a rule with effect NoExecute deletes pods, which the operator may do
      only with operator.allowPodDeletion
  - expression: request.operation != 'CREATE' || variables.rule.spec.taint.effect
      == 'None' || variables.selectsOneDevice
    message: a rule of the operator that taints a device must select one device by
      driver, pool and device
  variables:
  - expression: 'request.operation == ''DELETE'' ? oldObject : object'
    name: rule
  - expression: has(variables.rule.spec.deviceSelector) && has(variables.rule.spec.deviceSelector.driver)
      && has(variables.rule.spec.deviceSelector.pool) && has(variables.rule.spec.deviceSelector.device)
    name: selectsOneDevice
  - expression: has(variables.rule.metadata.ownerReferences) && variables.rule.metadata.ownerReferences.exists(owner,
      owner.apiVersion.startsWith('dragoman.internal/') && owner.kind == 'DeviceMaintenance')
    name: ofMaintenance
  - expression: object.metadata.?annotations.orValue({})
    name: annotations
  - expression: oldObject.metadata.?annotations.orValue({})
    name: oldAnnotations

---
# Source: dragoman/templates/operator-rbac.yaml
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  labels:
    app.kubernetes.io/part-of: dragoman
  name: dragoman-maintenance-fields
spec:
  failurePolicy: Fail
  matchConditions:
  - expression: '!has(object.metadata.deletionTimestamp)'
    name: not-being-deleted
  matchConstraints:
    resourceRules:
    - apiGroups:
      - dragoman.internal
      apiVersions:
      - v1alpha1
      operations:
      - CREATE
      - UPDATE
      resources:
      - devicemaintenances
  validations:
  - expression: size(variables.unknown) == 0
    messageExpression: '''unknown field '' + string(variables.unknown[0]) + ''; spec
      has devices, maxTerminating, deadline, dryRun, evict and reason'''
  - expression: request.operation != 'CREATE' || !object.metadata.?annotations[?'kubectl.kubernetes.io/last-applied-configuration'].orValue('')
      .matches('"(driver|pool|device|node|expression|uuid|pciAddress)":null')
    message: a field of spec.devices is null; give it a value, or leave it out to
      select all
  - expression: '!dyn(object.spec).exists(name, name in [''dryRun'', ''evict''] &&
      dyn(object.spec)[name] == null) && (request.operation != ''CREATE'' || !object.metadata.?annotations[?''kubectl.kubernetes.io/last-applied-configuration''].orValue('''')
      .matches(''"(dryRun|evict)":null''))'
    message: dryRun or evict is null; set it to true or false, or leave it out
  - expression: size(variables.wrong) == 0
    messageExpression: '''field '' + string(variables.wrong[0][0]) + '' in spec.devices
      is unknown or null; use driver, pool, device, node or expression, or uuid and
      pciAddress'''
  variables:
  - expression: '[''devices'', ''maxTerminating'', ''deadline'', ''dryRun'', ''evict'',
      ''reason'']'
    name: specFields
  - expression: '[''driver'', ''pool'', ''device'', ''node'', ''expression'', ''uuid'',
      ''pciAddress'']'
    name: deviceFields
  - expression: dyn(object).filter(name, !(name in ['apiVersion', 'kind', 'metadata',
      'spec', 'status'])) + dyn(object.spec).filter(name, !(name in variables.specFields))
    name: unknown
  - expression: dyn(object.spec.devices).map(item, item.filter(name, !(name in variables.deviceFields)
      || item[name] == null)).filter(names, size(names) > 0)
    name: wrong

---
# Source: dragoman/templates/operator-rbac.yaml
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  labels:
    app.kubernetes.io/part-of: dragoman
  name: dragoman-operator-claim-status
spec:
  failurePolicy: Fail
  matchConditions:
  - expression: request.userInfo.username != 'system:kube-scheduler' && (request.userInfo.username.endsWith(':dragoman-operator')
      || authorizer.group('dragoman.internal').resource('policies').name('operator').check('obey').allowed()
      && !authorizer.group('dragoman.internal').resource('policies').name('operator').check('*').allowed())
    name: by-the-operator
  matchConstraints:
    resourceRules:
    - apiGroups:
      - resource.k8s.io
      apiVersions:
      - v1
      - v1beta1
      - v1beta2
      operations:
      - UPDATE
      resources:
      - resourceclaims/status
  validations:
  - expression: object.?status.?allocation == oldObject.?status.?allocation && object.?status.?reservedFor
      == oldObject.?status.?reservedFor
    message: the operator may not change status.allocation or status.reservedFor of
      a claim
  - expression: variables.drivers.all(driver, driver == variables.drivers[0])
    message: the operator may change status.devices of only one driver in a request
  - expression: size(variables.drivers) == 0 || authorizer.group('resource.k8s.io').resource('resourceclaims').subresource('driver').namespace(request.namespace)
      .name(variables.drivers[0]).check('arbitrary-node:patch').allowed()
    messageExpression: '''the operator may not change status.devices of driver ''
      + variables.drivers[0] + ''; name the driver in its ClusterRole, for the resource
      resourceclaims/driver'''
  variables:
  - expression: oldObject.?status.?devices.orValue([])
    name: before
  - expression: object.?status.?devices.orValue([])
    name: after
  - expression: variables.after.filter(entry, !(entry in variables.before)).map(entry,
      entry.driver) + variables.before.filter(entry, !(entry in variables.after)).map(entry,
      entry.driver)
    name: drivers

---
# Source: dragoman/templates/operator-repair.yaml
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  labels:
    app.kubernetes.io/part-of: dragoman
  name: dragoman-repair-policy-fields
spec:
  failurePolicy: Fail
  matchConditions:
  - expression: '!has(object.metadata.deletionTimestamp)'
    name: not-being-deleted
  matchConstraints:
    resourceRules:
    - apiGroups:
      - dragoman.internal
      apiVersions:
      - v1alpha1
      operations:
      - CREATE
      - UPDATE
      resources:
      - devicerepairpolicies
  validations:
  - expression: size(variables.unknown) == 0
    messageExpression: '''field '' + string(variables.unknown[0]) + '' is unknown
      or null; see kubectl explain devicerepairpolicy.spec'''
  variables:
  - expression: dyn(object.spec)
    name: spec
  - expression: '[''when'', ''devices'', ''together'', ''drain'', ''repair'', ''pauseClients'',
      ''restartDriver'', ''test'', ''attempts'', ''relapseWindow'', ''repeatedFaults'',
      ''retestAfterReboot'', ''waitTimeout'', ''massFaultShare'', ''maxUnavailable'',
      ''maxFailed'', ''dryRun'']'
    name: specFields
  - expression: '{''when'': [''taints'', ''alerts'', ''blind'', ''latch'', ''unhealthy'',
      ''for''], ''together'': [''attributes'', ''counterSets''], ''drain'': [''evict'',
      ''deadline'', ''maxTerminating''], ''repair'': [''template'', ''timeout'', ''exitCodes''],
      ''test'': [''template'', ''timeout'', ''deviceClassName''], ''repeatedFaults'':
      [''count'', ''days'']}'
    name: parts
  - expression: dyn(object).filter(name, !(name in ['apiVersion', 'kind', 'metadata',
      'spec', 'status'])) + variables.spec.filter(name, variables.spec[name] == null
      || !(name in variables.specFields)) + variables.spec.filter(part, part in variables.parts
      && variables.spec[part] != null).map(part, variables.spec[part].filter(name,
      !(name in variables.parts[part])).map(name, string(part) + '.' + string(name))
      ).filter(names, size(names) > 0).map(names, names[0])
    name: unknown

---
# Source: dragoman/templates/driver-rbac.yaml
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  labels:
    app.kubernetes.io/part-of: dragoman
  name: dragoman-driver-own-slices
spec:
  policyName: dragoman-driver-own-slices
  validationActions:
  - Deny

---
# Source: dragoman/templates/driver-rbac.yaml
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  labels:
    app.kubernetes.io/part-of: dragoman
  name: dragoman-driver-claim-status
spec:
  policyName: dragoman-driver-claim-status
  validationActions:
  - Deny

---
# Source: dragoman/templates/operator-rbac.yaml
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  labels:
    app.kubernetes.io/part-of: dragoman
  name: dragoman-operator-own-rules
spec:
  policyName: dragoman-operator-own-rules
  validationActions:
  - Deny

---
# Source: dragoman/templates/operator-rbac.yaml
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  labels:
    app.kubernetes.io/part-of: dragoman
  name: dragoman-maintenance-fields
spec:
  policyName: dragoman-maintenance-fields
  validationActions:
  - Deny

---
# Source: dragoman/templates/operator-rbac.yaml
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  labels:
    app.kubernetes.io/part-of: dragoman
  name: dragoman-operator-claim-status
spec:
  policyName: dragoman-operator-claim-status
  validationActions:
  - Deny

---
# Source: dragoman/templates/operator-repair.yaml
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  labels:
    app.kubernetes.io/part-of: dragoman
  name: dragoman-repair-policy-fields
spec:
  policyName: dragoman-repair-policy-fields
  validationActions:
  - Deny
