# Copied from manifests/components/operator/devicemaintenance.yaml by `make manifests`. Do not edit.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: devicemaintenances.dragoman.internal
spec:
  group: dragoman.internal
  scope: Cluster
  names:
    kind: DeviceMaintenance
    listKind: DeviceMaintenanceList
    plural: devicemaintenances
    singular: devicemaintenance
  versions:
    - name: v1alpha1
      served: true
      storage: true
      subresources:
        status: {}
      additionalPrinterColumns:
        - {name: Phase, type: string, jsonPath: .status.phase}
        - {name: Devices, type: integer, jsonPath: .status.devices}
        - {name: Pods, type: integer, jsonPath: .status.pods}
        - {name: Deadline, type: string, jsonPath: .spec.deadline}
        - {name: Age, type: date, jsonPath: .metadata.creationTimestamp}
        - {name: Reason, type: string, jsonPath: .spec.reason, priority: 1}
        - {name: Message, type: string, jsonPath: .status.message, priority: 1}
      schema:
        openAPIV3Schema:
          description: >-
            A DeviceMaintenance takes devices out of service. New pods do not get the devices, and the pods that use them are
            evicted, respecting their PodDisruptionBudgets. Delete the object to return the devices to service.
          type: object
          # Dropping a misspelt field or a null could widen a drain, or turn a dry run into a drain. So they are kept: an
          # admission policy rejects them, and the operator refuses those that get past it.
          x-kubernetes-preserve-unknown-fields: true
          required: [spec]
          properties:
            apiVersion: {type: string}
            kind: {type: string}
            metadata:
              type: object
              properties:
                # The name is the value of the taint.
                name: {type: string, maxLength: 63}
            spec:
              description: The devices to drain, and how to evict their pods.
              type: object
              x-kubernetes-preserve-unknown-fields: true
              required: [devices]
              properties:
                devices:
                  description: >-
                    The devices to take out of service. A device is selected if it matches all fields of at least one item. You
                    can remove items later, but you cannot add or change them.
                  type: array
                  minItems: 1
                  maxItems: 128
                  x-kubernetes-validations:
                    - rule: size(self) <= size(oldSelf) && self.all(item, item in oldSelf)
                      message: items can only be removed; for other devices, create another DeviceMaintenance
                  items:
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                    minProperties: 1
                    x-kubernetes-validations:
                      - rule: has(self.driver) || has(self.pool) || has(self.device) || has(self.node) || has(self.expression) || has(self.uuid)
                        message: must have driver, pool, device, node or expression, or uuid
                      - rule: "!(has(self.uuid) || has(self.pciAddress)) || !(has(self.device) || has(self.expression))"
                        message: selects a card, so it cannot have device or expression
                      - rule: "!has(self.pciAddress) || has(self.pool) || has(self.node)"
                        message: has a pciAddress, which every node has; add node or pool
                    properties:
                      driver: {description: The name of the DRA driver., type: string, nullable: true, minLength: 1, maxLength: 63}
                      pool: {description: The name of the device's pool., type: string, nullable: true, minLength: 1, maxLength: 253}
                      device: {description: The name of the device within its pool., type: string, nullable: true, minLength: 1, maxLength: 63}
                      node: {description: The name of the node that the device belongs to., type: string, nullable: true, minLength: 1, maxLength: 253}
                      expression:
                        description: A CEL expression that the device must match, as in the selectors of a DeviceClass.
                        type: string
                        nullable: true
                        minLength: 1
                        maxLength: 10240
                      uuid:
                        description: >-
                          The UUID of a physical card. It selects the card and all its partitions, even if their device names
                          change, and the devices that other drivers publish at its PCI address.
                        type: string
                        nullable: true
                        minLength: 1
                        maxLength: 64
                      pciAddress:
                        description: >-
                          The PCI address of a physical card, such as 0000:3b:00.0. It requires node or pool. If uuid is also
                          set, the address applies only while no card has that UUID.
                        type: string
                        nullable: true
                        maxLength: 16
                        pattern: ^[0-9a-fA-F]{4,8}:[0-9a-fA-F]{2}:[0-9a-fA-F]{2}\.[0-7]$
                maxTerminating:
                  description: The maximum number of the devices' pods that may be terminating at once. Defaults to 5.
                  type: integer
                  minimum: 1
                  maximum: 1000
                  default: 5
                deadline:
                  description: >-
                    The time from which pods are evicted even if evict is false. Defaults to no deadline. If the operator is
                    allowed to delete pods (the Helm value operator.allowPodDeletion), devices that are still in use also get a
                    NoExecute taint at this time. kube-controller-manager then deletes their pods, ignoring
                    PodDisruptionBudgets.
                  type: string
                  format: date-time
                dryRun:
                  description: Whether the operator only reports in the status what it would do. Defaults to false.
                  type: boolean
                  nullable: true
                  default: false
                  x-kubernetes-validations:
                    - rule: oldSelf || !self
                      message: the drain has begun; to cancel it, delete the DeviceMaintenance
                evict:
                  description: >-
                    Whether to evict the pods that use the devices. Defaults to true. If false, the devices are only cordoned,
                    and their pods can run until they finish or the deadline passes.
                  type: boolean
                  nullable: true
                reason:
                  description: The reason why the devices are out of service. It appears in the Events of evicted pods.
                  type: string
                  maxLength: 512
            status:
              description: The most recently observed state, which dra-operator writes.
              type: object
              properties:
                observedGeneration: {description: The metadata.generation that this status is based on., type: integer}
                phase:
                  description: >-
                    The current phase: Pending, Draining, Cordoned, Done, DryRun or Refused. Cordoned means that pods still use
                    the devices and are not being evicted. Refused means that the operator cannot carry out the maintenance, and
                    message explains why.
                  type: string
                message: {description: A human-readable summary of the progress., type: string}
                devices: {description: The number of selected devices., type: integer}
                pods: {description: The number of pods that still use the selected devices., type: integer}
                details:
                  description: Descriptions of what the maintenance is waiting for. At most 20 are listed.
                  type: array
                  items: {type: string}
                evicting:
                  description: The UIDs of the pods whose eviction has started.
                  type: array
                  items: {type: string}
                evicted: {description: Whether the eviction of any pod has started., type: boolean}
                evictedPods:
                  description: >-
                    The first 100 pods whose eviction has started. This field is set only if the maintenance belongs to a
                    repair.
                  type: array
                  items:
                    type: object
                    required: [namespace, name, uid]
                    properties:
                      namespace: {description: The namespace of the pod., type: string}
                      name: {description: The name of the pod., type: string}
                      uid: {description: The UID of the pod., type: string}
                      owner: {description: "The pod's controller, such as Job/train. A pod without a controller was not recreated.", type: string}
                answered:
                  description: >-
                    The last value of the annotation dragoman.internal/asked that the operator has seen. dra drain uses it to
                    check that the operator is running.
                  type: string
                conditions:
                  description: The conditions of the maintenance. Drained is True while no claim uses the devices.
                  type: array
                  x-kubernetes-list-type: map
                  x-kubernetes-list-map-keys: [type]
                  items:
                    type: object
                    required: [type, status]
                    properties:
                      type: {description: The type of the condition., type: string}
                      status: {description: "The status of the condition, either True or False.", type: string}
                      reason: {description: "The reason for the condition's status, as one CamelCase word.", type: string}
                      message: {description: A human-readable explanation of the condition's status., type: string}
                      observedGeneration: {description: The metadata.generation that this condition is based on., type: integer}
                      lastTransitionTime: {description: The time when the condition's status last changed., type: string, format: date-time}
