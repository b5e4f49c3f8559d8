# A cluster of three durable voters (a StatefulSet) and of application pods without a vote (a Deployment), with TLS.
# Replace the image, and create two secrets:
#
#   kubectl create secret generic rapid-admin --from-literal=token="$(openssl rand -hex 16)"
#   openssl rand -hex 32 | kubectl create secret generic rapid-secret --from-file=secret=/dev/stdin
#   kubectl apply -f rapid.yaml
#
# This service gives each voter a DNS name that outlives its pod, such as rapid-0.rapid.NAMESPACE.svc.
apiVersion: v1
kind: Service
metadata:
  name: rapid
  labels: {app.kubernetes.io/name: rapid}
spec:
  clusterIP: None
  # a voter is ready only after it has found the others
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: rapid}
  ports:
    - {name: rapid, port: 7400, targetPort: rapid}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: rapid
  labels: {app.kubernetes.io/name: rapid}
spec:
  serviceName: rapid
  replicas: 3
  # with OrderedReady, the first voter would wait for a majority that is never started
  podManagementPolicy: Parallel
  minReadySeconds: 5
  selector:
    matchLabels: {app.kubernetes.io/name: rapid}
  template:
    metadata:
      labels: {app.kubernetes.io/name: rapid, rapid.example/member: "true"}
    spec:
      # a leave can take 20 s
      terminationGracePeriodSeconds: 30
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        # this group can read the secret and write to the state volume
        fsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: rapid}
      volumes:
        - name: tls
          secret: {secretName: rapid-secret, defaultMode: 0440}
      containers:
        - name: rapid
          image: example.org/rapid-agent:0.16.0.dev0
          args:
            - agent
            # where pods have IPv6 addresses only: --listen=[::]:7400 and --admin=[::]:7480
            - --listen=0.0.0.0:7400
            # a new pod with the same name and state file is the same member, whatever its address
            - --advertise=$(POD_NAME).rapid.$(POD_NAMESPACE).svc:7400
            - --state=/var/lib/rapid/state.sqlite
            - --cluster-name=rapid.$(POD_NAMESPACE)
            - --seed=rapid-0.rapid.$(POD_NAMESPACE).svc:7400
            - --seed=rapid-1.rapid.$(POD_NAMESPACE).svc:7400
            - --seed=rapid-2.rapid.$(POD_NAMESPACE).svc:7400
            # a voter that has lost its volume cannot form a second cluster alone
            - --bootstrap-expect=3
            # a restart would not help a voter that waits for the others
            - --join-timeout=inf
            - --admin=0.0.0.0:7480
            # a file and not a variable, so that the secret can be rotated without restarts
            - --secret-file=/etc/rapid/tls/secret
            - --json
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            # the admin endpoint requires this token for all but the probes and metrics, and the commands send it
            - name: RAPID_ADMIN_TOKEN
              valueFrom: {secretKeyRef: {name: rapid-admin, key: token}}
          ports:
            - {name: rapid, containerPort: 7400}
            - {name: admin, containerPort: 7480}
          volumeMounts:
            # mount the whole directory: Kubernetes never updates files that are mounted one by one
            - {name: tls, mountPath: /etc/rapid/tls, readOnly: true}
            - {name: state, mountPath: /var/lib/rapid}
          startupProbe:
            httpGet: {path: /livez, port: admin}
            periodSeconds: 2
            failureThreshold: 30
          livenessProbe:
            httpGet: {path: /livez, port: admin}
            periodSeconds: 10
            timeoutSeconds: 3
            failureThreshold: 3
          readinessProbe:
            httpGet: {path: /readyz, port: admin}
            periodSeconds: 3
            timeoutSeconds: 2
            failureThreshold: 1
          # There is no preStop hook with `rapid leave`. A voter must stay a member while its pod is replaced: if all
          # voters left, the cluster would end. The others remove a voter that does not return.
          resources:
            requests: {cpu: 100m, memory: 64Mi}
            limits: {memory: 384Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
  volumeClaimTemplates:
    - metadata:
        name: state
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 1Gi}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: rapid
  labels: {app.kubernetes.io/name: rapid}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: rapid}
---
# Only members may connect to port 7400, because they trust each other. Only pods of this namespace with the label below
# may connect to the admin port. The kubelet's probes come from the node, which policies do not affect.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: rapid
  labels: {app.kubernetes.io/name: rapid}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: rapid}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels: {rapid.example/member: "true"}
      ports:
        - {protocol: TCP, port: rapid}
    - from:
        - podSelector:
            matchLabels: {rapid.example/monitoring: "true"}
      ports:
        - {protocol: TCP, port: admin}
---
# The application. Its pods do not vote, so any number of them may come and go at once. The container runs
# application.py, which lies beside this file: replace its image and command with your own.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: application
  labels: {app.kubernetes.io/name: application}
spec:
  replicas: 2
  selector:
    matchLabels: {app.kubernetes.io/name: application}
  template:
    metadata:
      labels: {app.kubernetes.io/name: application, rapid.example/member: "true"}
    spec:
      # enough for preStop, open requests, the hand-off of shards and the leave
      terminationGracePeriodSeconds: 40
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      volumes:
        - name: tls
          secret: {secretName: rapid-secret, defaultMode: 0440}
      containers:
        - name: application
          image: example.org/rapid-agent:0.16.0.dev0
          command: [tini, --, python, /opt/example/application.py]
          env:
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: RAPID_CLUSTER_NAME
              value: rapid.$(POD_NAMESPACE)
            - name: RAPID_SEEDS
              value: >-
                rapid-0.rapid.$(POD_NAMESPACE).svc:7400
                rapid-1.rapid.$(POD_NAMESPACE).svc:7400
                rapid-2.rapid.$(POD_NAMESPACE).svc:7400
          ports:
            - {name: rapid, containerPort: 7400}
            - {name: http, containerPort: 8000}
          volumeMounts:
            - {name: tls, mountPath: /etc/rapid/tls, readOnly: true}
          # longer than join_timeout, because the application answers only after it has joined
          startupProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 2
            failureThreshold: 30
          livenessProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 10
            timeoutSeconds: 3
            failureThreshold: 3
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 3
            timeoutSeconds: 2
            failureThreshold: 1
          lifecycle:
            # lets services stop routing to the pod; at SIGTERM it then hands off its shards and leaves
            preStop:
              exec:
                command: [sleep, "2"]
          resources:
            requests: {cpu: 100m, memory: 64Mi}
            limits: {memory: 384Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
---
# A budget of its own, so that an unready application pod never blocks the eviction of a voter.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: application
  labels: {app.kubernetes.io/name: application}
spec:
  maxUnavailable: 50%
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {app.kubernetes.io/name: application}
---
# Add a rule for the clients of your application.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: application
  labels: {app.kubernetes.io/name: application}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: application}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels: {rapid.example/member: "true"}
      ports:
        - {protocol: TCP, port: rapid}
    - from:
        - podSelector:
            matchLabels: {rapid.example/monitoring: "true"}
      ports:
        - {protocol: TCP, port: http}
