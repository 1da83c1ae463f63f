# Three agents that find each other through DNS. They need the Secret `serf`: see README.md.
# Use `kubectl apply --server-side`: without it, a later change confuses the TCP and UDP ports of one number.
apiVersion: v1
kind: Service
metadata:
  name: serf-seeds
  labels: { app.kubernetes.io/name: serf }
spec:
  # Headless: DNS has one SRV record for each pod.
  clusterIP: None
  # A pod is ready only after it has joined another. Without this line, DNS lists none, and none becomes ready.
  publishNotReadyAddresses: true
  selector: { app.kubernetes.io/name: serf }
  ports:
    - { name: gossip, port: 7946, protocol: TCP }
    - { name: gossip-udp, port: 7946, protocol: UDP }
---
# The HTTP API and the web page, on the pods that are ready.
apiVersion: v1
kind: Service
metadata:
  name: serf
  labels: { app.kubernetes.io/name: serf }
spec:
  selector: { app.kubernetes.io/name: serf }
  ports:
    - { name: http, port: 7374, targetPort: http }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: serf
  labels: { app.kubernetes.io/name: serf }
spec:
  maxUnavailable: 1
  # A pod that cannot join must not block the drain of its machine.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: { app.kubernetes.io/name: serf }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: serf
  labels: { app.kubernetes.io/name: serf }
spec:
  serviceName: serf-seeds
  # A single pod has no other to join. It becomes ready only after `serf kv accept`.
  replicas: 3
  # By default, the second pod would wait until the first is ready, and the first for the second.
  podManagementPolicy: Parallel
  # After a scale-down to zero, only the volumes have the shared values.
  persistentVolumeClaimRetentionPolicy: { whenScaled: Retain, whenDeleted: Retain }
  selector:
    matchLabels: { app.kubernetes.io/name: serf }
  template:
    metadata:
      labels: { app.kubernetes.io/name: serf }
    spec:
      automountServiceAccountToken: false
      # The variables of Services would begin with SERF_, as settings do.
      enableServiceLinks: false
      # 5 s for preStop, 20 s to hand the shared values over, 6 s for the leave, and 20 s for templates.
      terminationGracePeriodSeconds: 60
      securityContext:
        runAsNonRoot: true
        runAsUser: 65534
        runAsGroup: 65534
        fsGroup: 65534
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: { app.kubernetes.io/name: serf }
      containers:
        - name: serf
          # The image of a release. No registry has it: load it into your nodes, or push it and change this name.
          image: localhost/serfdom
          imagePullPolicy: IfNotPresent
          args: [agent]
          env:
            - name: POD_NAMESPACE
              valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
            - name: SERF_NODE_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: SERF_BIND
              valueFrom: { fieldRef: { fieldPath: status.podIP } }
            # Other pods reuse the addresses of members that are gone. The label keeps their clusters apart.
            - { name: SERF_GOSSIP_LABEL, value: "serf.$(POD_NAMESPACE)" }
            # The search list of the pod adds the namespace and the domain of the cluster.
            - { name: SERF_RETRY_JOIN, value: dnssrv+_gossip._tcp.serf-seeds }
            - { name: SERF_RETRY_INTERVAL, value: 5s }
            # Our image stops with SIGINT, but one of your own may get SIGTERM.
            - { name: SERF_LEAVE_ON_TERMINATE, value: "true" }
            # DNS lists no sidecars. After a stop of all pods, the snapshot leads back to them.
            - { name: SERF_REJOIN_AFTER_LEAVE, value: "true" }
            - { name: SERF_DATA_DIR, value: /var/lib/serf }
            # The Secret has the key for a new volume. After that the keyring counts, so a rotation survives restarts.
            - { name: SERF_ENCRYPT_KEY_FILE, value: /etc/serf/secret/key }
            - { name: SERF_KEYRING_FILE, value: /var/lib/serf/keyring.json }
            - { name: SERF_KEYRING_CREATE, value: "true" }
            - { name: SERF_RPC_AUTH_FILE, value: /etc/serf/secret/token }
            # With IPv6: "[::]:7374".
            - { name: SERF_HTTP_ADDR, value: "0.0.0.0:7374" }
          ports:
            - { name: gossip, containerPort: 7946, protocol: TCP }
            - { name: gossip-udp, containerPort: 7946, protocol: UDP }
            - { name: http, containerPort: 7374 }
          # It does not depend on other pods or on DNS: a restart repairs neither.
          livenessProbe:
            httpGet: { path: /healthz, port: http }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # It fails until the agent has the members of its cluster, their services and the shared values.
          readinessProbe:
            httpGet: { path: /readyz, port: http }
            periodSeconds: 5
            timeoutSeconds: 5
          # The Service sends requests for a moment after the stop begins. Before Kubernetes 1.30, remove the next line.
          lifecycle: { preStop: { sleep: { seconds: 5 } } }
          # No limit for the CPU: a throttled agent answers late, and its peers suspect it.
          resources:
            requests: { cpu: 50m, memory: 64Mi }
            limits: { memory: 256Mi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /var/lib/serf }
            - { name: secret, mountPath: /etc/serf/secret, readOnly: true }
      volumes:
        - name: secret
          # The mode is 0440.
          secret: { secretName: serf, defaultMode: 288 }
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 1Gi }
