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
            One repair of one card, and afterwards its history. The operator creates one for each repair that starts; dra repair
            start creates one to ask for a repair. Deleting it returns no card.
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
              description: Which card is repaired, by which policy, and why. It cannot be changed.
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
                  description: The card. It is found by its UUID, or else by its address, or else by the name of the device.
                  type: object
                  required: [driver, pool, device]
                  properties:
                    driver: {description: Name of the DRA driver., type: string, minLength: 1, maxLength: 63}
                    pool: {description: Name of the pool., type: string, minLength: 1, maxLength: 253}
                    device: {description: The name of one of its devices when the repair began., type: string, minLength: 1, maxLength: 63}
                    node: {description: Its node., type: string, maxLength: 253}
                    uuid: {description: Its UUID., type: string, maxLength: 64}
                    pciAddress: {description: Its PCI address., type: string, maxLength: 64}
                trigger:
                  description: What began the repair. Only Manual asks for one; the others are written by the operator. The default is Manual.
                  type: string
                  enum: [Manual, Fault, Replacement]
                fault:
                  description: Why the card is repaired.
                  type: object
                  properties:
                    message: {description: What the source of the fault or the person said., type: string, maxLength: 1024}
                    time: {description: When the fault began., type: string, format: date-time}
                    fromPods: {description: Whether only the status of pods reported it., type: boolean}
                    ofNode: {description: "Whether it only showed that the node needs a reboot, so that it does not count against the card.", type: boolean}
                    bootID: {description: "If it needed a reboot: the boot ID of the node at the fault.", type: string, maxLength: 63}
                testOnly: {description: Whether the card is tested without a reset., type: boolean, nullable: true}
                ignoreDryRun: {description: Whether the repair runs although its policy has dryRun. The card must be unused., type: boolean}
            status:
              description: The progress, written by dra-operator.
              type: object
              properties:
                phase: {description: "Pending, Draining, Repairing, Restarting, Testing, Recovering, Returning, Returned, Failed, Cancelled or Refused.", type: string}
                reason: {description: "Why the repair is Failed or Cancelled, in one word such as NeedsReboot.", type: string}
                message: {description: "What the repair waits for, or why it ended.", type: string}
                startTime: {description: When the repair began., type: string, format: date-time}
                completionTime: {description: When it reached its outcome. Not set while it waits for a retry or for a reboot that is asked for., type: string, format: date-time}
                attempts:
                  description: The attempts that have run a pod.
                  type: array
                  items:
                    type: object
                    required: [number, pods]
                    properties:
                      number: {description: "The number of the attempt, from 1.", type: integer}
                      pods:
                        description: Its pods, in their order.
                        type: array
                        items:
                          type: object
                          required: [name, role, result]
                          properties:
                            name: {description: The name of the pod., type: string}
                            role: {description: "repair, test or probe.", type: string}
                            startTime: {description: When it was created., type: string, format: date-time}
                            result: {description: "Its phase, or Deleted if it went before it had ended.", type: string}
                            exitCode: {description: The exit code of its container., type: integer}
                            message: {description: "Its last words, or why it has not started.", type: string}
                evictedPods:
                  description: The first 100 pods that were evicted from the card.
                  type: array
                  items:
                    type: object
                    required: [namespace, name, uid]
                    properties:
                      namespace: {description: The namespace of the pod., type: string}
                      name: {description: Its name., type: string}
                      uid: {description: Its UID., type: string}
                      owner: {description: "Its controller, such as Job/train. A pod without one was not replaced.", type: string}
                progress:
                  description: While the card is out, a copy of the repair's item in status.repairs of its policy. A new policy of that name goes on from it.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                conditions:
                  description: >-
                    Finished is true once the repair has an outcome, and Returned if that is success. OutOfService is true while its card stays
                    tainted. Paused is true while it is suspended, because its policy is missing, has a mistake or is a dry run.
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
