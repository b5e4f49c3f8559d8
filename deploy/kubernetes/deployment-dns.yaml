# A Deployment with DNS as its witness, for namespaces where no Role can be had. Prefer deployment.yaml.
# The container runs replica.py, which lies beside this file. Replace the image and the command, and create the secret:
#
#   openssl rand -hex 32 | kubectl create secret generic rapid-secret --from-file=secret=/dev/stdin
#   kubectl apply -f deployment-dns.yaml
#
# This service lists the replicas. It must not publish addresses that are not ready: those of a lost node would stay.
apiVersion: v1
kind: Service
metadata:
  name: shop-members
  labels: {app.kubernetes.io/name: shop}
spec:
  clusterIP: None
  selector: {app.kubernetes.io/name: shop}
  ports:
    - {name: rapid, port: 7400, targetPort: rapid}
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
  # a pod is ready before it has joined, so a rollout must outlast its join timeout of 60 s
  minReadySeconds: 75
  selector:
    matchLabels: {app.kubernetes.io/name: shop}
  template:
    metadata:
      labels: {app.kubernetes.io/name: shop}
    spec:
      terminationGracePeriodSeconds: 30
      automountServiceAccountToken: false
      enableServiceLinks: false
      # a lost query is repeated after one second, not five: a member that cannot ask stops its work
      dnsConfig:
        options: [{name: timeout, value: "1"}]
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
          command: [tini, --, python, /opt/example/replica.py]
          env:
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: RAPID_CLUSTER_NAME
              value: shop.$(POD_NAMESPACE)
            # the final dot spares each look-up the search domains
            - name: RAPID_SEED_DNS
              value: shop-members.$(POD_NAMESPACE).svc.cluster.local.:7400
            - name: RAPID_WITNESS
              value: "true"
            # for a name cache of 30 s behind NodeLocal DNSCache; help(rapid.discovery.witness) says when less will do
            - name: RAPID_WITNESS_WAIT
              value: "185"
            - name: RAPID_SECRET
              valueFrom: {secretKeyRef: {name: rapid-secret, key: secret}}
          ports:
            - {name: rapid, containerPort: 7400}
            - {name: live, containerPort: 8000}
          # A process joins only once it is listed, so readiness must not depend on the cluster.
          readinessProbe:
            tcpSocket: {port: rapid}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 3
          # A frozen process still accepts connections, and would stay listed for ever.
          livenessProbe:
            httpGet: {path: /, port: live}
            periodSeconds: 5
            timeoutSeconds: 3
            failureThreshold: 6
            terminationGracePeriodSeconds: 5
          resources:
            requests: {cpu: 100m, memory: 64Mi}
            limits: {memory: 384Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
---
# Only replicas may connect to port 7400. The kubelet's probe comes from the node, which policies do not affect.
# Add a rule for the clients of your application.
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
        - {protocol: TCP, port: rapid}
