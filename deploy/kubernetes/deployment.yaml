# A web service that heals itself: a plain Deployment, with the API as witness (docs/operations/containers.md).
# The container runs web.py, which lies beside this file. Replace the image and the command, and create the secret:
#
#   openssl rand -hex 32 | kubectl create secret generic rapid-secret --from-file=secret=/dev/stdin
#   kubectl apply -f deployment.yaml
apiVersion: v1
kind: ServiceAccount
metadata:
  name: shop
  labels: {app.kubernetes.io/name: shop}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: shop
  labels: {app.kubernetes.io/name: shop}
rules:
  - {apiGroups: [""], resources: [pods], verbs: [list]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: shop
  labels: {app.kubernetes.io/name: shop}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: shop}
subjects:
  - {kind: ServiceAccount, name: shop}
---
apiVersion: v1
kind: Service
metadata:
  name: shop
  labels: {app.kubernetes.io/name: shop}
spec:
  selector: {app.kubernetes.io/name: shop}
  ports:
    - {name: http, port: 80, targetPort: http}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: shop
  labels: {app.kubernetes.io/name: shop}
spec:
  # Every pod votes. These three settings keep the old pods a majority while a new release cannot join, or crashes.
  replicas: 3
  strategy:
    rollingUpdate: {maxSurge: 25%, maxUnavailable: 0}
  # a new pod must stay ready for this long before it replaces an old one
  minReadySeconds: 30
  selector:
    matchLabels: {app.kubernetes.io/name: shop}
  template:
    metadata:
      labels: {app.kubernetes.io/name: shop}
    spec:
      # enough for preStop (5 s), open requests (10 s) and the longest leave (20 s)
      terminationGracePeriodSeconds: 45
      serviceAccountName: shop
      enableServiceLinks: false
      # A pod that was unready when its node was lost stays listed until it is evicted, by default after 300 s.
      tolerations:
        - {key: node.kubernetes.io/unreachable, operator: Exists, effect: NoExecute, tolerationSeconds: 30}
        - {key: node.kubernetes.io/not-ready, operator: Exists, effect: NoExecute, tolerationSeconds: 30}
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: shop}
      containers:
        - name: shop
          image: example.org/rapid-agent:0.16.0.dev0
          command: [tini, --, uvicorn, "web:app", --app-dir=/opt/example]
          # An empty host includes loopback, to which kubectl port-forward connects.
          args: [--host=, --no-access-log]
          env:
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: RAPID_CLUSTER_NAME
              value: shop.$(POD_NAMESPACE)
            # labels that all releases share, so no version
            - name: SELECTOR
              value: app.kubernetes.io/name=shop
            - name: RAPID_WITNESS
              value: "true"
            # Work continues through an outage of the API server of half this time. A longer wait also delays
            # the first work of a new cluster, and the recovery from the loss of half of the replicas.
            - name: RAPID_WITNESS_WAIT
              value: 14s
            # Each worker is a member. Add a port for each further one: {name: rapid-2, containerPort: 7401}, ...
            - name: WEB_CONCURRENCY
              value: "1"
            - name: RAPID_SECRET
              valueFrom: {secretKeyRef: {name: rapid-secret, key: secret}}
          ports:
            - {name: rapid, containerPort: 7400}
            - {name: http, containerPort: 8000}
          # uvicorn listens once the member has joined, which may take the join timeout of 30 s
          startupProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 1
            timeoutSeconds: 3
            failureThreshold: 90
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 3
          # A frozen process stays listed, and no new cluster begins exclusive work until it has ended.
          livenessProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 5
            timeoutSeconds: 3
            failureThreshold: 3
            terminationGracePeriodSeconds: 5
          # requests keep arriving until all proxies have heard of the deletion
          lifecycle:
            preStop:
              exec: {command: [sleep, "5"]}
          resources:
            requests: {cpu: 100m, memory: 128Mi}
            limits: {memory: 384Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
---
# Only replicas may connect to the members' ports, and anyone to http. List any other port that you add.
# If you restrict egress too, allow the API server.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: shop
  labels: {app.kubernetes.io/name: shop}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: shop}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels: {app.kubernetes.io/name: shop}
      ports:
        - {protocol: TCP, port: 7400, endPort: 7415}
    - ports:
        - {protocol: TCP, port: http}
