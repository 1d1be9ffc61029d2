apiVersion: v1
kind: Namespace
metadata:
  labels:
    app.kubernetes.io/part-of: dragoman
    pod-security.kubernetes.io/enforce: privileged
  name: dragoman-system
---
apiVersion: v1
kind: ServiceAccount
metadata:
  labels:
    app.kubernetes.io/part-of: dragoman
  name: dragoman-driver
  namespace: dragoman-system
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  labels:
    app.kubernetes.io/part-of: dragoman
  name: dragoman-driver-events
  namespace: default
rules:
- apiGroups:
  - events.k8s.io
  resources:
  - events
  verbs:
  - create
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  labels:
    app.kubernetes.io/part-of: dragoman
  name: dragoman-driver
rules:
- apiGroups:
  - ""
  resources:
  - nodes
  verbs:
  - get
- apiGroups:
  - resource.k8s.io
  resources:
  - resourceclaims
  verbs:
  - get
  - list
- apiGroups:
  - resource.k8s.io
  resources:
  - resourceslices
  verbs:
  - get
  - list
  - watch
  - create
  - update
  - delete
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  labels:
    app.kubernetes.io/part-of: dragoman
  name: dragoman-driver-events
  namespace: default
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: dragoman-driver-events
subjects:
- kind: ServiceAccount
  name: dragoman-driver
  namespace: dragoman-system
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  labels:
    app.kubernetes.io/part-of: dragoman
  name: dragoman-driver
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: dragoman-driver
subjects:
- kind: ServiceAccount
  name: dragoman-driver
  namespace: dragoman-system
---
apiVersion: v1
data:
  sets.yaml: |
    sets: {}
    #  zigbee:
    #    usb: [{vendor: "10c4", product: "ea60"}]
    #    give: [tty]
    #    alias: /dev/zigbee
kind: ConfigMap
metadata:
  labels:
    app.kubernetes.io/part-of: dragoman
  name: dragoman-device-sets
  namespace: dragoman-system
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  labels:
    app.kubernetes.io/part-of: dragoman
  name: dragoman-driver-own-slices
spec:
  failurePolicy: Fail
  matchConditions:
  - expression: request.userInfo.username.startsWith('system:serviceaccount:') &&
      request.userInfo.username.endsWith(':dragoman-driver')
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
  - expression: variables.slice.spec.driver == 'host.dragoman.internal'
    messageExpression: '''this service account may not write slices of driver '' +
      variables.slice.spec.driver'
  variables:
  - expression: request.userInfo.?extra[?'authentication.kubernetes.io/node-name'][?0].orValue('')
    name: node
  - expression: 'request.operation == ''DELETE'' ? oldObject : object'
    name: slice
---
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
apiVersion: apps/v1
kind: DaemonSet
metadata:
  labels:
    app.kubernetes.io/name: dragoman-driver
    app.kubernetes.io/part-of: dragoman
  name: dragoman-driver
  namespace: dragoman-system
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: dragoman-driver
  template:
    metadata:
      labels:
        app.kubernetes.io/name: dragoman-driver
    spec:
      containers:
      - args:
        - --profile=host
        - --http-address=:8080
        - --option=dev=/host/dev
        - --option=sets=/etc/dragoman/sets.yaml
        - --option=cdi=/host/etc/cdi
        env:
        - name: DRA_DRIVER_NODE_NAME
          valueFrom:
            fieldRef:
              fieldPath: spec.nodeName
        - name: DRA_DRIVER_POD_UID
          valueFrom:
            fieldRef:
              fieldPath: metadata.uid
        - name: DRA_DRIVER_KUBELET_ROOT
          value: /var/lib/kubelet
        - name: DRA_DRIVER_CDI_DIR
          value: /var/run/cdi
        image: localhost/dragoman:dev
        imagePullPolicy: IfNotPresent
        livenessProbe:
          failureThreshold: 3
          httpGet:
            path: /healthz
            port: probes
          periodSeconds: 20
          timeoutSeconds: 5
        name: driver
        ports:
        - containerPort: 8080
          name: probes
        readinessProbe:
          httpGet:
            path: /readyz
            port: probes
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
          seccompProfile:
            type: RuntimeDefault
        startupProbe:
          failureThreshold: 300
          periodSeconds: 1
          tcpSocket:
            port: probes
        volumeMounts:
        - mountPath: /host/dev
          name: dev
          readOnly: true
        - mountPath: /host/etc/cdi
          name: vendor-specs
          readOnly: true
        - mountPath: /etc/dragoman
          name: device-sets
          readOnly: true
        - mountPath: /var/lib/kubelet/plugins/host.dragoman.internal
          name: plugin
        - mountPath: /var/lib/kubelet/plugins_registry
          name: registry
        - mountPath: /var/run/cdi
          name: cdi
      nodeSelector:
        kubernetes.io/os: linux
      priorityClassName: system-node-critical
      serviceAccountName: dragoman-driver
      terminationGracePeriodSeconds: 40
      tolerations:
      - operator: Exists
      volumes:
      - hostPath:
          path: /dev
          type: Directory
        name: dev
      - hostPath:
          path: /etc/cdi
          type: DirectoryOrCreate
        name: vendor-specs
      - configMap:
          name: dragoman-device-sets
          optional: true
        name: device-sets
      - hostPath:
          path: /var/lib/kubelet/plugins/host.dragoman.internal
          type: DirectoryOrCreate
        name: plugin
      - hostPath:
          path: /var/lib/kubelet/plugins_registry
          type: DirectoryOrCreate
        name: registry
      - hostPath:
          path: /var/run/cdi
          type: DirectoryOrCreate
        name: cdi
  updateStrategy:
    rollingUpdate:
      maxSurge: 1
      maxUnavailable: 0
    type: RollingUpdate
---
apiVersion: resource.k8s.io/v1
kind: DeviceClass
metadata:
  labels:
    app.kubernetes.io/part-of: dragoman
  name: host-fuse
spec:
  extendedResourceName: devic.es/fuse
  selectors:
  - cel:
      expression: device.driver == 'host.dragoman.internal' && device.attributes['host.dragoman.internal'].set
        == 'fuse'
---
apiVersion: resource.k8s.io/v1
kind: DeviceClass
metadata:
  labels:
    app.kubernetes.io/part-of: dragoman
  name: host-kvm
spec:
  extendedResourceName: devic.es/kvm
  selectors:
  - cel:
      expression: device.driver == 'host.dragoman.internal' && device.attributes['host.dragoman.internal'].set
        == 'kvm'
---
apiVersion: resource.k8s.io/v1
kind: DeviceClass
metadata:
  labels:
    app.kubernetes.io/part-of: dragoman
  name: host-render
spec:
  extendedResourceName: devic.es/render
  selectors:
  - cel:
      expression: device.driver == 'host.dragoman.internal' && device.attributes['host.dragoman.internal'].set
        == 'render'
---
apiVersion: resource.k8s.io/v1
kind: DeviceClass
metadata:
  labels:
    app.kubernetes.io/part-of: dragoman
  name: host-tun
spec:
  extendedResourceName: devic.es/tun
  selectors:
  - cel:
      expression: device.driver == 'host.dragoman.internal' && device.attributes['host.dragoman.internal'].set
        == 'tun'
