# Two replicas: one publishes, the other one takes over within 20 seconds.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: dragoman-cluster-publisher
  namespace: dragoman-publisher
  labels:
    app.kubernetes.io/name: dragoman-cluster-publisher
spec:
  replicas: 2
  selector:
    matchLabels:
      app.kubernetes.io/name: dragoman-cluster-publisher
  strategy:
    type: RollingUpdate
    rollingUpdate: {maxSurge: 0, maxUnavailable: 1}
  template:
    metadata:
      labels:
        app.kubernetes.io/name: dragoman-cluster-publisher
    spec:
      serviceAccountName: dragoman-cluster-publisher
      priorityClassName: dragoman-cluster-publisher
      terminationGracePeriodSeconds: 30
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: dragoman-cluster-publisher
      nodeSelector:
        kubernetes.io/os: linux
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: publisher
          image: dragoman
          imagePullPolicy: IfNotPresent
          args: [--no-node, --profile=ports, --http-address=:8080]
          env:
            - name: DRA_DRIVER_IDENTITY
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: DRA_DRIVER_LEASE_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: DRA_DRIVER_POD_UID
              valueFrom: {fieldRef: {fieldPath: metadata.uid}}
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
            timeoutSeconds: 5
            failureThreshold: 3
          readinessProbe:
            httpGet: {path: /readyz, port: probes}
            periodSeconds: 5
            timeoutSeconds: 5
          resources:
            requests: {cpu: 20m, memory: 100Mi}
            limits: {memory: 300Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
