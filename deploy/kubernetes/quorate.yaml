# A cluster of three members. It needs Kubernetes 1.28 or later, for `ordinals` and the label
# `pod-index`. docs/deploy.md explains it.

# Gives each member a name: quorate-1.quorate, quorate-2.quorate, quorate-3.quorate.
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
# Two members must stay up to keep a quorum.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: quorate
  labels: { app: quorate }
spec:
  maxUnavailable: 1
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
  replicas: 3
  # The id of a member is the ordinal of its pod, and ids are positive.
  ordinals: { start: 1 }
  # All members must start before any is ready.
  podManagementPolicy: Parallel
  selector:
    matchLabels: { app: quorate }
  template:
    metadata:
      labels: { app: quorate }
    spec:
      # Longer than the member takes to stop.
      terminationGracePeriodSeconds: 15
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: DoNotSchedule
          labelSelector:
            matchLabels: { app: quorate }
      containers:
        - name: quorate
          image: quorate:0.1.0
          args: [serve]
          env:
            - name: QUORATE_ID
              valueFrom:
                fieldRef: { fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']" }
            - name: QUORATE_INDEX_BYTES_MAX
              value: 512MiB
            - name: QUORATE_MEMBERS
              value: >-
                1=quorate-1.quorate:7501,quorate-1.quorate:7401;
                2=quorate-2.quorate:7501,quorate-2.quorate:7401;
                3=quorate-3.quorate:7501,quorate-3.quorate:7401
            - { name: QUORATE_DATA_DIR, value: /data }
            - { name: QUORATE_LISTEN_CLIENT, value: "0.0.0.0:7401" }
            - { name: QUORATE_LISTEN_PEER, value: "0.0.0.0:7501" }
            - { name: QUORATE_LOG_FORMAT, value: json }
          ports:
            - { name: clients, containerPort: 7401 }
            - { name: peers, containerPort: 7501 }
          # The member recovers its data before it answers.
          startupProbe:
            httpGet: { path: /livez, port: clients }
            periodSeconds: 5
            failureThreshold: 120
          livenessProbe:
            httpGet: { path: /livez, port: clients }
            periodSeconds: 10
            failureThreshold: 6
          readinessProbe:
            httpGet: { path: /readyz, port: clients }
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
