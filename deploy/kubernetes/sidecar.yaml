# A patch that adds an agent to the pods of a workload. It needs Kubernetes 1.29, and serf.yaml in the same namespace.
spec:
  template:
    metadata:
      annotations:
        # The Cluster Autoscaler would otherwise keep the pod's node. If your pods have this annotation, add their volumes here.
        cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes: serf-data
    spec:
      # The application stops first, and the agent gets the rest. Raise it if your application needs more than 30 s.
      terminationGracePeriodSeconds: 60
      initContainers:
        - name: serf
          image: localhost/serfdom
          imagePullPolicy: IfNotPresent
          # This makes it a sidecar: it starts before the application, and stops after it.
          restartPolicy: Always
          args: [agent]
          # serf.yaml explains these variables.
          env:
            - name: POD_NAMESPACE
              valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
            - name: SERF_NODE_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: SERF_BIND
              valueFrom: { fieldRef: { fieldPath: status.podIP } }
            - { name: SERF_GOSSIP_LABEL, value: "serf.$(POD_NAMESPACE)" }
            - { name: SERF_RETRY_JOIN, value: dnssrv+_gossip._tcp.serf-seeds }
            - { name: SERF_RETRY_INTERVAL, value: 5s }
            - { name: SERF_LEAVE_ON_TERMINATE, value: "true" }
            - { name: SERF_DATA_DIR, value: /var/lib/serf }
            - { name: SERF_ENCRYPT_KEY_FILE, value: /etc/serf/secret/key }
            - { name: SERF_KEYRING_FILE, value: /var/lib/serf/keyring.json }
            - { name: SERF_KEYRING_CREATE, value: "true" }
            - { name: SERF_RPC_AUTH_FILE, value: /etc/serf/secret/token }
            - { name: SERF_HTTP_ADDR, value: "127.0.0.1:7374" }
          # No readiness probe: an agent without peers would take the application out of its Services.
          # No named ports: a Service with `targetPort: http` could select that of the agent.
          startupProbe:
            exec: { command: [serf, info] }
            periodSeconds: 1
            timeoutSeconds: 5
            failureThreshold: 60
          resources:
            requests: { cpu: 50m, memory: 64Mi }
            limits: { memory: 256Mi }
          # On the container, so that the application keeps its user and its groups.
          securityContext:
            runAsNonRoot: true
            runAsUser: 65534
            runAsGroup: 65534
            seccompProfile: { type: RuntimeDefault }
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: serf-data, mountPath: /var/lib/serf }
            - { name: serf-secret, mountPath: /etc/serf/secret, readOnly: true }
      volumes:
        - { name: serf-data, emptyDir: {} }
        - { name: serf-secret, secret: { secretName: serf } }
