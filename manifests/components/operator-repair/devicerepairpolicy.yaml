apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: devicerepairpolicies.dragoman.internal
spec:
  group: dragoman.internal
  scope: Cluster
  names:
    kind: DeviceRepairPolicy
    listKind: DeviceRepairPolicyList
    plural: devicerepairpolicies
    singular: devicerepairpolicy
  versions:
    - name: v1alpha1
      served: true
      storage: true
      subresources:
        status: {}
      additionalPrinterColumns:
        - {name: Phase, type: string, jsonPath: .status.phase}
        - {name: In-Repair, type: integer, jsonPath: .status.inRepair}
        - {name: Failed, type: integer, jsonPath: .status.failed}
        - {name: Waiting, type: integer, jsonPath: .status.waiting}
        - {name: Age, type: date, jsonPath: .metadata.creationTimestamp}
        - {name: Message, type: string, jsonPath: .status.message}
      schema:
        openAPIV3Schema:
          description: >-
            Drains failed devices, repairs and tests them with pods, and puts them back into service. Durations are written as
            90s, 1.5h or 1h30m.
          type: object
          # Dropping a misspelt field or a null could skip a test, or turn a dry run into a repair. So they are kept: an
          # admission policy rejects them, and the operator refuses those that get past it.
          x-kubernetes-preserve-unknown-fields: true
          required: [spec]
          properties:
            apiVersion: {type: string}
            kind: {type: string}
            metadata:
              type: object
              properties:
                # The name is the value of a label.
                name: {type: string, maxLength: 63}
            spec:
              description: Which faults of which devices are repaired, and how.
              type: object
              x-kubernetes-preserve-unknown-fields: true
              required: [when]
              properties:
                when:
                  description: What counts as a fault.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  x-kubernetes-validations:
                    - rule: has(self.taints) || has(self.unhealthy) || has(self.alerts)
                      message: must have taints, alerts or unhealthy
                  properties:
                    taints:
                      description: Taints in ResourceSlices or from DeviceTaintRules. Each item has a key or a keyPrefix.
                      type: array
                      minItems: 1
                      maxItems: 16
                      items:
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                        x-kubernetes-validations:
                          - rule: has(self.key) != has(self.keyPrefix)
                            message: must have either key or keyPrefix
                        properties:
                          key: {description: The key of the taint., type: string, minLength: 1, maxLength: 317}
                          keyPrefix: {description: All keys that begin with this count., type: string, minLength: 1, maxLength: 317}
                          effects:
                            description: Only these effects count. The default is all, even None.
                            type: array
                            nullable: true
                            minItems: 1
                            maxItems: 3
                            items: {type: string, enum: [None, NoSchedule, NoExecute]}
                          values:
                            description: Only these values count. The default is all.
                            type: array
                            nullable: true
                            minItems: 1
                            maxItems: 256
                            items: {type: string, maxLength: 63}
                          needs:
                            description: What cures such a fault. With Reboot or Replacement the card is drained, and not reset. The default is Reset.
                            type: string
                            nullable: true
                            enum: [Reset, Reboot, Replacement]
                    alerts:
                      description: Firing alerts of the operator's Prometheus. They always latch, and need a test.
                      type: array
                      minItems: 1
                      maxItems: 16
                      items:
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                        required: [name]
                        properties:
                          name: {description: The name of the alerting rule., type: string, minLength: 1, maxLength: 253}
                          matchLabels:
                            description: Only alerts with these labels count.
                            type: object
                            nullable: true
                            maxProperties: 16
                            additionalProperties: {type: string, nullable: true, maxLength: 253}
                          uuidLabel: {description: The label with the UUID of the card. The default is UUID., type: string, minLength: 1, maxLength: 253}
                          pciAddressLabel: {description: The label with its PCI address. The default is pci_bus_id., type: string, minLength: 1, maxLength: 253}
                          nodeLabel: {description: The label with the name of its node. The default is hostname., type: string, minLength: 1, maxLength: 253}
                          needs:
                            description: What cures such a fault. With Reboot or Replacement the card is drained, and not reset. The default is Reset.
                            type: string
                            nullable: true
                            enum: [Reset, Reboot, Replacement]
                    blind:
                      description: >-
                        An alert that says that a card is not monitored, or without the labels of a card, that none is. No card returns
                        while it is active, unless it has the label blind_to. Required with alerts and pauseClients.
                      type: object
                      nullable: true
                      x-kubernetes-preserve-unknown-fields: true
                      required: [alert]
                      properties:
                        alert: {description: The name of the alerting rule. Its labels are read as those of the first item of alerts., type: string, minLength: 1, maxLength: 253}
                        after:
                          description: >-
                            The longest time that the alert needs to become pending once metrics stop. After a pause, a card waits this
                            long, which proves a new scrape. The default is 2m.
                          type: string
                          pattern: '^([0-9]{1,9}([.][0-9]{1,9})?([hms]|ms))+$'
                    latch:
                      description: Whether a fault counts from first sight until its card is repaired, even if the driver forgets it.
                      type: boolean
                      nullable: true
                    unhealthy: {description: Whether Unhealthy in the status of a pod counts., type: boolean}
                    for:
                      description: How long the fault must have lasted. The default is 1m.
                      type: string
                      pattern: '^([0-9]{1,9}([.][0-9]{1,9})?([hms]|ms))+$'
                devices:
                  description: A device is selected if it matches all fields of one item. The default is all devices.
                  type: array
                  nullable: true
                  minItems: 1
                  maxItems: 128
                  items:
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                    minProperties: 1
                    properties:
                      driver: {description: Name of the DRA driver., type: string, nullable: true, minLength: 1, maxLength: 63}
                      pool: {description: Name of the pool., type: string, nullable: true, minLength: 1, maxLength: 253}
                      device: {description: Name of the device in its pool., type: string, nullable: true, minLength: 1, maxLength: 63}
                      node: {description: The node that the device belongs to., type: string, nullable: true, minLength: 1, maxLength: 253}
                      expression:
                        description: A CEL expression, as in the selectors of a DeviceClass.
                        type: string
                        nullable: true
                        minLength: 1
                        maxLength: 10240
                together:
                  description: Which other devices of its pool are drained with a failed device. The default is all of its card.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    attributes:
                      description: Those that have the same value in any of these attributes, such as [uuid, parentUUID].
                      type: array
                      maxItems: 8
                      items: {type: string, minLength: 1, maxLength: 96}
                    counterSets: {description: Those that consume from the same counter set. The default is true., type: boolean}
                drain:
                  description: How the pods leave the devices; as in a DeviceMaintenance.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    evict: {description: "If false, pods may finish, until the deadline. The default is true.", type: boolean, nullable: true}
                    deadline:
                      description: After this time pods are evicted, and deleted if the operator may do that. The default is never.
                      type: string
                      pattern: '^([0-9]{1,9}([.][0-9]{1,9})?([hms]|ms))+$'
                    maxTerminating:
                      description: How many pods of one repair may be terminating at a time. The default is 5.
                      type: integer
                      minimum: 1
                      maximum: 1000
                repair:
                  description: A pod that repairs the device, on its node. It must exit with 0.
                  type: object
                  nullable: true
                  x-kubernetes-preserve-unknown-fields: true
                  required: [template]
                  properties:
                    template:
                      description: Name of a PodTemplate in the operator's --repair-namespace.
                      type: string
                      maxLength: 253
                      pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                    timeout: {description: The time limit of the pod. The default is 15m., type: string, pattern: '^([0-9]{1,9}([.][0-9]{1,9})?([hms]|ms))+$'}
                    exitCodes:
                      description: Exit codes by which the pod says that no reset can help. Other codes fail the attempt.
                      type: object
                      nullable: true
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        needsReboot: {description: The node must reboot., type: integer, minimum: 3, maximum: 125}
                        needsReplacement: {description: The card must be replaced., type: integer, minimum: 3, maximum: 125}
                pauseClients:
                  description: >-
                    Whether the driver and its other clients leave the node while the repair pod runs. This includes restartDriver. Needs the
                    operator's --driver-daemonset; --client-daemonset names the others.
                  type: boolean
                  nullable: true
                restartDriver:
                  description: Whether the driver's pod on the node is replaced between repair and test. Needs the operator's --driver-daemonset.
                  type: boolean
                  nullable: true
                test:
                  description: A pod that tests the device, on its node. It must exit with 0.
                  type: object
                  nullable: true
                  x-kubernetes-preserve-unknown-fields: true
                  required: [template]
                  properties:
                    template:
                      description: Name of a PodTemplate in the operator's --repair-namespace.
                      type: string
                      maxLength: 253
                      pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                    timeout: {description: The time limit of the pod. The default is 15m., type: string, pattern: '^([0-9]{1,9}([.][0-9]{1,9})?([hms]|ms))+$'}
                    deviceClassName:
                      description: If set, the containers get the device itself, by a claim of this DeviceClass.
                      type: string
                      nullable: true
                      minLength: 1
                      maxLength: 253
                attempts:
                  description: How often repair and test are tried before the device stays out. The default is 2.
                  type: integer
                  minimum: 1
                  maximum: 10
                relapseWindow:
                  description: A device that fails again this soon after its return stays out. The default is 1h.
                  type: string
                  pattern: '^([0-9]{1,9}([.][0-9]{1,9})?([hms]|ms))+$'
                repeatedFaults:
                  description: A card with so many faults in so many days, the present one included, stays out. A node that needs so many reboots is asked for no further one.
                  type: object
                  nullable: true
                  x-kubernetes-preserve-unknown-fields: true
                  required: [count, days]
                  properties:
                    count: {description: The number of faults., type: integer, minimum: 2, maximum: 100}
                    days: {description: The number of days. Only faults whose DeviceRepairs still exist are counted., type: integer, minimum: 1, maximum: 3650}
                retestAfterReboot:
                  description: Whether a Failed card is tested again after its node has rebooted, and a latched one is tested before it is reset.
                  type: boolean
                  nullable: true
                waitTimeout:
                  description: How long a repair waits for anything but pods and people, such as for its card to be published. The default is 30m.
                  type: string
                  pattern: '^([0-9]{1,9}([.][0-9]{1,9})?([hms]|ms))+$'
                massFaultShare:
                  description: >-
                    If more than this share of the cards of one driver, and more than two, fail within an hour, no repair starts until
                    somebody confirms it. The default is 50%, and 100% turns this off.
                  type: string
                  pattern: ^(100|[0-9]{1,2})%$
                maxUnavailable:
                  description: >-
                    How many of the selected devices may be out of service, as a number or as a share such as 10%. The
                    default is 1, and no more than 100 are.
                  x-kubernetes-int-or-string: true
                maxFailed:
                  description: >-
                    How many Failed cards do not count for maxUnavailable, as a number or as a share such as 5%. The default is 0, and no
                    more than 300 are left out. The cards that wait for the reboot of a node count as one; for a share, those of only one node.
                  x-kubernetes-int-or-string: true
                dryRun: {description: Only report in the status what would happen., type: boolean, nullable: true}
            status:
              description: The progress, written by dra-operator.
              type: object
              properties:
                observedGeneration: {description: The generation that the status is about., type: integer}
                phase: {description: "Watching, Repairing, Braking, Held, DryRun or Refused.", type: string}
                message: {description: The progress in one sentence., type: string}
                inRepair: {description: Number of repairs that go on., type: integer}
                failed: {description: Number of repairs that were given up or wait for a retry. Their devices stay out of service., type: integer}
                waiting: {description: Number of failed devices that wait because of maxUnavailable or a mass fault., type: integer}
                details:
                  description: Failed devices that are not being repaired, and why; at most 20 items.
                  type: array
                  items: {type: string}
                repairs:
                  description: The devices that are out of service, and those that returned within relapseWindow.
                  type: array
                  items:
                    type: object
                    required: [driver, pool, device, maintenance, phase, since, fault]
                    properties:
                      driver: {description: The driver of the card., type: string}
                      pool: {description: Its pool., type: string}
                      device: {description: "The failed device, by its present name.", type: string}
                      node: {description: Its node., type: string}
                      devices: {description: The names of all devices that are drained with it., type: array, items: {type: string}}
                      fault: {description: What the source of the fault said., type: string}
                      fromPods: {description: Whether only the status of pods reported the fault., type: boolean}
                      latched: {description: "Whether the fault was latched, so that its silence is no recovery.", type: boolean}
                      ofNode: {description: "Whether the fault only showed that the node needs a reboot, so that it does not count against the card.", type: boolean}
                      trigger: {description: Manual or Replacement; absent if a fault began the repair., type: string}
                      mode: {description: "TestOnly, or TestFirst if a reset follows a failed test; absent if the card is reset and then tested.", type: string}
                      phase:
                        description: How far the repair has come.
                        type: string
                        enum: [Draining, Repairing, Restarting, Testing, Recovering, Returning, Returned, Failed]
                      startedAt: {description: When the repair began., type: string, format: date-time}
                      since: {description: "When the phase began, or its pod was created.", type: string, format: date-time}
                      message: {description: "What the repair waits for, or why it ended.", type: string}
                      attempt: {description: "The number of the attempt, from 1.", type: integer}
                      reason: {description: "Why the repair has failed, or will fail once the card is drained; as in a DeviceRepair.", type: string}
                      hopeless: {description: "The message for a card that no reset can help, and that stays out once it is drained.", type: string}
                      tested: {description: Whether the card has passed the test of this attempt., type: boolean}
                      maintenance: {description: "The name of its DeviceMaintenance, and of its DeviceRepair.", type: string}
                      maintenanceUID: {description: "Set once the maintenance exists. If it is then missing, a person has returned the card.", type: string}
                      podUID: {description: Set once the pod of the phase exists., type: string}
                      pendingReason: {description: Why that pod has not started., type: string}
                      holds:
                        description: What is kept out of service, first the card itself.
                        type: array
                        items:
                          type: object
                          properties:
                            device: {description: A device that is tainted by its name., type: string}
                            node: {description: "The node of a card, if the pool has another name.", type: string}
                            uuid: {description: The UUID of a card., type: string}
                            pciAddress: {description: "Its address, which counts while the UUID is not published.", type: string}
                      uuid: {description: The UUID of the card. It never changes., type: string}
                      failedAt: {description: When the fault began., type: string, format: date-time}
                      waitingSince: {description: Since when waitTimeout runs., type: string, format: date-time}
                      run: {description: How many pods of this attempt were repeated., type: integer}
                      retests: {description: "How many of them were tests on an Unhealthy device, or failed tests after a boot.", type: integer}
                      void: {description: "Why the present pod does not count, and is repeated.", type: string}
                      unhealthy: {description: What the status of the test pod last said against the card., type: string}
                      healthy: {description: Whether the status of a pod has called the card Healthy in this attempt., type: boolean}
                      probing: {description: Whether the present pod only waits for such a status., type: boolean}
                      revocable: {description: Whether the repair is called off if its fault goes., type: boolean}
                      calledOff: {description: Whether it was called off., type: boolean}
                      nodeSeen: {description: Whether the Node has existed during the repair., type: boolean}
                      nodeDeletedAt: {description: When the Node was found deleted. Since then the repair does not count for maxUnavailable., type: string, format: date-time}
                      bootID: {description: "The boot ID of the node, as last seen.", type: string}
                      rebooted: {description: "Whether the node has rebooted since the card needed that. It then asks for no further reboot.", type: boolean}
                      driverPodUID: {description: The driver's pod that is being replaced. Meanwhile no other repair starts a pod on the node., type: string}
                      repairedAt: {description: When the reset of this attempt ended. A fault that begins later is a new one., type: string, format: date-time}
                      newFaultAt: {description: When such a fault began., type: string, format: date-time}
                      pause:
                        description: Present from the beginning of a pause until the clients are ready again.
                        type: object
                        required: [since, clients]
                        properties:
                          since: {description: When the pause began., type: string, format: date-time}
                          clients: {description: "The DaemonSets that had a pod on the node, as NAMESPACE/NAME; the last is the driver.", type: array, items: {type: string}}
                          endedAt: {description: Since when the clients may come back., type: string, format: date-time}
                      clientsReadyAt: {description: When the clients were ready after the last pause., type: string, format: date-time}
                      restarted: {description: Whether this attempt is past its restart of the driver., type: boolean}
                      podStartedAt: {description: When a container of the present pod was first seen running., type: string, format: date-time}
                      overrun: {description: Whether it has run for longer than its timeout., type: boolean}
                      podBootID: {description: "The boot ID under which the pod was created, until the node is known to have outlived it.", type: string}
                      crashes: {description: How often the node has gone down under the reset or test., type: integer}
                      needsReboot: {description: "Whether the card needs a reboot in this boot, whatever its reason says, so that the driver is not stopped.", type: boolean}
                      verdict: {description: Whether the repair is Failed by the card's own result. Earlier releases do not say so., type: boolean}
                      retryAt: {description: Set while the repair is Failed for trouble of the cluster. It goes on by itself from this time., type: string, format: date-time}
                      retryAfterReboot: {description: Whether the retry waits for a reboot of the node., type: boolean}
                      needsPerson: {description: "Why a Failed repair waits for a person, and not just for its retry, a reboot or the vendor.", type: string}
                      retries: {description: How often such trouble has postponed the repair., type: integer}
                      troubleSince: {description: When it first did., type: string, format: date-time}
                      retryStops: {description: When retries have stopped the clients of the node., type: array, items: {type: string, format: date-time}}
                      successor: {description: The repair that takes over the card or its slot., type: string}
                      replacedBy: {description: The UUID of the card that is now in its slot., type: string}
                latched:
                  description: The faults that count until their cards are repaired, or a person dismisses them; at most 500.
                  type: array
                  items:
                    type: object
                    required: [name, driver, pool, device, holds, fault, since]
                    properties:
                      name: {description: The name by which it is dismissed; also that of its cordon., type: string}
                      driver: {description: The driver of the card., type: string}
                      pool: {description: Its pool., type: string}
                      device: {description: "The device, by its name at the time of the fault.", type: string}
                      node: {description: Its node., type: string}
                      holds:
                        description: What is kept out of service, first the card itself.
                        type: array
                        minItems: 1
                        items:
                          type: object
                          properties:
                            device: {description: A device that is tainted by its name., type: string}
                            node: {description: "The node of a card, if the pool has another name.", type: string}
                            uuid: {description: The UUID of a card., type: string}
                            pciAddress: {description: "Its address, which counts while the UUID is not published.", type: string}
                      fault: {description: What the source of the fault said., type: string}
                      needs: {description: Reboot or Replacement; absent if a reset can cure the fault., type: string}
                      fromPods: {description: Whether the status of a pod reported it., type: boolean}
                      since: {description: When the operator first saw it., type: string, format: date-time}
                      latest: {description: "When the card's newest fault began, according to its source.", type: string, format: date-time}
                      bootID: {description: The boot ID of the node at that time., type: string}
                      maintenanceUID: {description: "Set once the cordon exists. If it is then missing, the fault is dismissed.", type: string}
                      nodeDeletedAt: {description: When the Node was found deleted., type: string, format: date-time}
                daemonSets:
                  description: The DaemonSets whose pod on its node a repair stops, by the operator's settings.
                  type: array
                  items:
                    type: object
                    properties:
                      driver: {description: For the cards of this driver., type: string}
                      name: {description: As NAMESPACE/NAME., type: string}
                massFault:
                  description: The last time that too many cards failed together.
                  type: object
                  required: [number, state, drivers, message]
                  properties:
                    number: {description: The value of the annotation dragoman/confirmed that lets repairs start., type: integer}
                    state: {description: "Held, Confirmed or Over.", type: string}
                    drivers: {description: Whose cards have failed., type: array, items: {type: string}}
                    message: {description: How many have failed., type: string}
                conditions:
                  description: >-
                    Ready is true unless the policy is refused, or its alerts are not known. CardMoved is present while another node
                    publishes a broken card, and ResetHangs while a reset that cannot be ended keeps the clients off its node.
                  type: array
                  x-kubernetes-list-type: map
                  x-kubernetes-list-map-keys: [type]
                  items:
                    type: object
                    required: [type, status]
                    properties:
                      type: {description: The name of the condition., type: string}
                      status: {description: True or False., type: string}
                      reason: {description: "Why it has this status, in one word.", type: string}
                      message: {description: The same for people., type: string}
                      observedGeneration: {description: The generation that the condition is about., type: integer}
                      lastTransitionTime: {description: When its status last changed., type: string, format: date-time}
