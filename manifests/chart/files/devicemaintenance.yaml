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
            Takes devices out of service. New pods do not get them, and the pods that use them are evicted within their
            PodDisruptionBudgets. Delete it to put the devices back into service.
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
              description: Which devices are drained, and how fast.
              type: object
              x-kubernetes-preserve-unknown-fields: true
              required: [devices]
              properties:
                devices:
                  description: A device is selected if it matches all fields of one item. Items can be removed, but not added or changed.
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
                      uuid:
                        description: Selects the card with this UUID, with all its partitions and whatever they are called.
                        type: string
                        nullable: true
                        minLength: 1
                        maxLength: 64
                      pciAddress:
                        description: Selects the card at this address, such as 0000:3b:00.0. With uuid, only while no card has that UUID.
                        type: string
                        nullable: true
                        maxLength: 16
                        pattern: ^[0-9a-fA-F]{4,8}:[0-9a-fA-F]{2}:[0-9a-fA-F]{2}\.[0-7]$
                maxTerminating:
                  description: How many pods of the devices may be terminating at a time.
                  type: integer
                  minimum: 1
                  maximum: 1000
                  default: 5
                deadline:
                  description: >-
                    From this time on, pods are evicted even if evict is false. If the operator may delete pods, devices that
                    are still in use also get a NoExecute taint. kube-controller-manager then deletes their pods, ignoring
                    PodDisruptionBudgets.
                  type: string
                  format: date-time
                dryRun:
                  description: Only report in the status what would happen.
                  type: boolean
                  nullable: true
                  default: false
                  x-kubernetes-validations:
                    - rule: oldSelf || !self
                      message: the drain has begun; to cancel it, delete the DeviceMaintenance
                evict:
                  description: If false, pods are not evicted but may finish, until the deadline if there is one. The default is true.
                  type: boolean
                  nullable: true
                reason:
                  description: Why the devices are out of service; shown in the Events of evicted pods.
                  type: string
                  maxLength: 512
            status:
              description: The progress, written by dra-operator.
              type: object
              properties:
                observedGeneration: {description: The generation that the status is about., type: integer}
                phase: {description: "Pending, Draining, Cordoned, Done, DryRun or Refused.", type: string}
                message: {description: The progress in one sentence., type: string}
                devices: {description: Number of selected devices., type: integer}
                pods: {description: Number of pods that still use them., type: integer}
                details:
                  description: What the maintenance waits for; at most 20 items.
                  type: array
                  items: {type: string}
                evicting:
                  description: UIDs of the pods whose eviction has begun.
                  type: array
                  items: {type: string}
                evicted: {description: Whether the eviction of any pod has begun., type: boolean}
                evictedPods:
                  description: For the maintenance of a repair, the first 100 pods whose eviction has begun.
                  type: array
                  items:
                    type: object
                    required: [namespace, name, uid]
                    properties:
                      namespace: {description: The namespace of the pod., type: string}
                      name: {description: Its name., type: string}
                      uid: {description: Its UID., type: string}
                      owner: {description: "Its controller, such as Job/train. A pod without one was not replaced.", type: string}
                answered: {description: "The annotation dragoman.internal/asked, by which dra drain sees that the operator runs.", type: string}
                conditions:
                  description: Drained is true while no claim uses the devices.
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
