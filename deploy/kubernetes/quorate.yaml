# A cluster of three members, without TLS; tls.yaml adds it. It needs Kubernetes 1.28 or later.
# Every pod can reach the peer ports, so `quorate auth enable` needs tls.yaml. docs/deploy.md explains it.

# Gives each member a name: quorate-1.quorate.NAMESPACE.svc, and so on.
apiVersion: v1
kind: Service
metadata:
  name: quorate
  labels: { app: quorate }
spec:
  clusterIP: None
  # Members must find each other before they are ready.
  publishNotReadyAddresses: true
  selector: { app: quorate }
  ports:
    - { name: clients, port: 7401 }
    - { name: peers, port: 7501 }
    - { name: probes, port: 7601 }
---
# A single address for clients. It routes to a ready member.
apiVersion: v1
kind: Service
metadata:
  name: quorate-clients
  labels: { app: quorate }
spec:
  selector: { app: quorate }
  ports:
    - { name: clients, port: 7401 }
---
# Stopping one member at a time keeps the quorum.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: quorate
  labels: { app: quorate }
spec:
  maxUnavailable: 1
  # Without a quorum, no pod is ready, and they must still be replaceable.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: { app: quorate }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: quorate
  labels: { app: quorate }
spec:
  serviceName: quorate
  # QUORATE_PEERS must list every pod. docs/deploy.md says in which order to change the two.
  replicas: 3
  ordinals: { start: 1 }
  # All members must start before any is ready.
  podManagementPolicy: Parallel
  # A rolling update would stop a pod even while another is down. rollout.sh replaces the pods safely.
  # The null deletes the section that Kubernetes adds to a StatefulSet without a strategy, and that OnDelete forbids.
  updateStrategy: { type: OnDelete, rollingUpdate: null }
  selector:
    matchLabels: { app: quorate }
  template:
    metadata:
      labels: { app: quorate }
    spec:
      # Longer than the member takes to stop.
      terminationGracePeriodSeconds: 15
      automountServiceAccountToken: false
      # The variables that describe the services would begin with QUORATE_, like settings.
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      # A node with two members would take the quorum with it.
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: { app: quorate }
      # So would a zone, but not every cluster has three.
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: { app: quorate }
      containers:
        - name: quorate
          image: quorate:0.4.0
          args: [serve]
          env:
            - name: QUORATE_INDEX_BYTES_MAX
              value: 512MiB
            - name: NAMESPACE
              valueFrom:
                fieldRef: { fieldPath: metadata.namespace }
            - name: POD
              valueFrom:
                fieldRef: { fieldPath: metadata.name }
            - name: QUORATE_PEERS
              value: >-
                quorate-1.quorate.$(NAMESPACE).svc:7501,
                quorate-2.quorate.$(NAMESPACE).svc:7501,
                quorate-3.quorate.$(NAMESPACE).svc:7501
            - { name: QUORATE_ADVERTISE_PEER, value: "$(POD).quorate.$(NAMESPACE).svc:7501" }
            # Clients learn this name from the members, and may run in another namespace.
            - { name: QUORATE_ADVERTISE_CLIENT, value: "$(POD).quorate.$(NAMESPACE).svc:7401" }
            - { name: QUORATE_DATA_DIR, value: /data }
            - { name: QUORATE_LISTEN_CLIENT, value: "[::]:7401" }
            - { name: QUORATE_LISTEN_PEER, value: "[::]:7501" }
            - { name: QUORATE_LISTEN_PROBES, value: "[::]:7601" }
            - { name: QUORATE_LOG_FORMAT, value: json }
            # For commands in `kubectl exec`. With TLS, the certificate is not valid for 127.0.0.1.
            - name: QUORATE_ENDPOINTS
              value: >-
                quorate-1.quorate.$(NAMESPACE).svc:7401,
                quorate-2.quorate.$(NAMESPACE).svc:7401,
                quorate-3.quorate.$(NAMESPACE).svc:7401
          ports:
            - { name: clients, containerPort: 7401 }
            - { name: peers, containerPort: 7501 }
            - { name: probes, containerPort: 7601 }
          # This port has no TLS, and answers even while the member waits for its peers or recovers.
          livenessProbe:
            httpGet: { path: /livez, port: probes }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: { path: /readyz, port: probes }
            periodSeconds: 2
          resources:
            requests: { cpu: 500m, memory: 512Mi }
            limits: { memory: 2Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /data }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 10Gi
