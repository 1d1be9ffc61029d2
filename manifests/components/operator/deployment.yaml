# One replica leads; the other one has synced caches and takes over within 20 s.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: dragoman-operator
  namespace: dragoman-operator
  labels:
    app.kubernetes.io/name: dragoman-operator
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
    spec:
      serviceAccountName: dragoman-operator
      priorityClassName: dragoman-operator
      terminationGracePeriodSeconds: 45
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: dragoman-operator
      nodeSelector:
        kubernetes.io/os: linux
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: operator
          image: dragoman
          imagePullPolicy: IfNotPresent
          command: [dra-operator]
          # auto evicts only if the device taint eviction controller of kube-controller-manager is
          # disabled (append ,-device-taint-eviction-controller to the value of its --controllers).
          # observe only logs evictions.
          args: [--mode=auto, --http-address=:8080]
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
            requests: {cpu: 50m, memory: 200Mi}
            limits: {memory: 700Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
