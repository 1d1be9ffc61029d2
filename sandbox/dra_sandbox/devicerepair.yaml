# Copied from manifests/components/operator-repair/devicerepair.yaml by `make manifests`. Do not edit.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: devicerepairs.dragoman.internal
spec:
  group: dragoman.internal
  scope: Cluster
  names:
    kind: DeviceRepair
    listKind: DeviceRepairList
    plural: devicerepairs
    singular: devicerepair
  versions:
    - name: v1alpha1
      served: true
      storage: true
      subresources:
        status: {}
      additionalPrinterColumns:
        - {name: Policy, type: string, jsonPath: .spec.policy}
        - {name: Node, type: string, jsonPath: .spec.card.node}
        - {name: Device, type: string, jsonPath: .spec.card.device}
        - {name: Phase, type: string, jsonPath: .status.phase}
        - {name: Reason, type: string, jsonPath: .status.reason}
        - {name: Age, type: date, jsonPath: .metadata.creationTimestamp}
        - {name: Fault, type: string, jsonPath: .spec.fault.message}
        - {name: UUID, type: string, jsonPath: .spec.card.uuid, priority: 1}
        - {name: Message, type: string, jsonPath: .status.message, priority: 1}
      schema:
        openAPIV3Schema:
          description: >-
            A DeviceRepair tracks one repair of one physical card, and remains afterwards as its history. The operator creates
            one for each repair that it starts, and dra repair start creates one to request a repair. Deleting the object does
            not return the card to service.
          type: object
          required: [spec]
          properties:
            apiVersion: {type: string}
            kind: {type: string}
            metadata:
              type: object
              properties:
                # The maintenance has the same name, and the names of pods begin with it.
                name: {type: string, maxLength: 54, pattern: "^repair-[-a-z0-9]*$"}
            spec:
              description: The card to repair, the policy to use, and the reason. The spec is immutable.
              type: object
              # Dropping a misspelt testOnly would turn a test into a reset. So it is kept, and the operator refuses the request.
              x-kubernetes-preserve-unknown-fields: true
              required: [policy, card]
              x-kubernetes-validations:
                - rule: self == oldSelf
                  message: the spec of a DeviceRepair cannot be changed; create another one
              properties:
                policy:
                  description: The name of the DeviceRepairPolicy whose pods and limits apply.
                  type: string
                  maxLength: 63
                  pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                card:
                  description: >-
                    The card to repair. The operator finds it by its UUID, or else by its PCI address, or else by its device
                    name.
                  type: object
                  required: [driver, pool, device]
                  properties:
                    driver: {description: The name of the DRA driver., type: string, minLength: 1, maxLength: 63}
                    pool: {description: The name of the device's pool., type: string, minLength: 1, maxLength: 253}
                    device: {description: The name that one of the card's devices had when the repair started., type: string, minLength: 1, maxLength: 63}
                    node: {description: The name of the card's node., type: string, maxLength: 253}
                    uuid: {description: The UUID of the card., type: string, maxLength: 64}
                    pciAddress: {description: The PCI address of the card., type: string, maxLength: 64}
                trigger:
                  description: >-
                    The event that started the repair. Defaults to Manual. Manual requests a reset or a test. Fault approves the
                    repair of a card in the policy's status.awaitingApproval. The operator sets Fault and Replacement on the
                    repairs that it starts itself.
                  type: string
                  enum: [Manual, Fault, Replacement]
                fault:
                  description: The fault that led to the repair.
                  type: object
                  properties:
                    message: {description: "The description of the fault, from its source or from the user who requested the repair.", type: string, maxLength: 1024}
                    time: {description: The time when the fault began., type: string, format: date-time}
                    fromPods: {description: Whether the fault was reported only in the status of pods., type: boolean}
                    ofNode: {description: Whether the fault only indicated that the node needs a reboot. Such a fault does not count against the card., type: boolean}
                    bootID: {description: The node's boot ID at the time of the fault. It is set only if the fault required a reboot., type: string, maxLength: 63}
                testOnly: {description: Whether to test the card without resetting it. Defaults to false., type: boolean, nullable: true}
                ignoreDryRun:
                  description: >-
                    Whether to run the repair even if its policy sets dryRun. Defaults to false. The card must not be in use for
                    such a repair.
                  type: boolean
            status:
              description: The most recently observed state, which dra-operator writes.
              type: object
              properties:
                phase:
                  description: >-
                    The current phase: Pending, Draining, Repairing, Restarting, Testing, Recovering, Returning, Returned,
                    Failed, Cancelled or Refused. Returned means that the card is back in service. A Failed card stays out of
                    service.
                  type: string
                reason: {description: "The reason why the repair is Failed or Cancelled, as one CamelCase word such as NeedsReboot.", type: string}
                message: {description: "A human-readable description of what the repair is waiting for, or why it ended.", type: string}
                card:
                  description: The fields that spec.card leaves out, as the operator has found them.
                  type: object
                  properties:
                    node: {description: The name of the card's node., type: string}
                    uuid: {description: The UUID of the card., type: string}
                    pciAddress: {description: The PCI address of the card., type: string}
                startTime: {description: The time when the repair started., type: string, format: date-time}
                completionTime:
                  description: >-
                    The time when the repair finished. It is not set while the repair is waiting for a retry or for a requested
                    reboot.
                  type: string
                  format: date-time
                attempts:
                  description: The attempts that have run a pod.
                  type: array
                  items:
                    type: object
                    required: [number, pods]
                    properties:
                      number: {description: "The number of the attempt, starting at 1.", type: integer}
                      pods:
                        description: The pods of this attempt, in the order in which they ran.
                        type: array
                        items:
                          type: object
                          required: [name, role, result]
                          properties:
                            name: {description: The name of the pod., type: string}
                            role:
                              description: >-
                                The role of the pod: repair, test or probe. A probe is a health-check pod that holds the card
                                until the kubelet reports it as Healthy.
                              type: string
                            startTime: {description: The time when the pod was created., type: string, format: date-time}
                            result: {description: "The phase of the pod, or Deleted if the pod was deleted before it finished.", type: string}
                            exitCode: {description: The exit code of the pod's container., type: integer}
                            message: {description: "The pod's termination message, or the reason why it has not started.", type: string}
                evictedPods:
                  description: The first 100 pods that were evicted from the card.
                  type: array
                  items:
                    type: object
                    required: [namespace, name, uid]
                    properties:
                      namespace: {description: The namespace of the pod., type: string}
                      name: {description: The name of the pod., type: string}
                      uid: {description: The UID of the pod., type: string}
                      owner: {description: "The pod's controller, such as Job/train. A pod without a controller was not recreated.", type: string}
                progress:
                  description: >-
                    A copy of this repair's item in the policy's status.repairs, kept while the card is out of service. If the
                    policy is recreated with the same name, the repair continues from this copy.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                conditions:
                  description: >-
                    The conditions of the repair. Finished is True once the repair has an outcome, and Returned is True if it
                    succeeded. OutOfService is True while the card stays tainted. Paused is True while the repair is suspended
                    because its policy is missing, is invalid or sets dryRun; it is unrelated to pauseClients.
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
