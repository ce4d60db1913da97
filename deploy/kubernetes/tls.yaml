# A patch for quorate.yaml. Members and clients must present a certificate from the CA in the secret
# `quorate-tls`. docs/deploy.md says how to create it.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: quorate
spec:
  template:
    spec:
      containers:
        - name: quorate
          env:
            - { name: QUORATE_TLS_CERT, value: /tls/tls.crt }
            - { name: QUORATE_TLS_KEY, value: /tls/tls.key }
            - { name: QUORATE_TLS_CLIENT_CA, value: /tls/ca.crt }
            - { name: QUORATE_PEER_TLS_CERT, value: /tls/tls.crt }
            - { name: QUORATE_PEER_TLS_KEY, value: /tls/tls.key }
            - { name: QUORATE_PEER_TLS_CA, value: /tls/ca.crt }
            # For commands in `kubectl exec`.
            - { name: QUORATE_CLIENT_TLS_CERT, value: /tls/tls.crt }
            - { name: QUORATE_CLIENT_TLS_KEY, value: /tls/tls.key }
            - { name: QUORATE_CLIENT_TLS_CA, value: /tls/ca.crt }
          volumeMounts:
            # With a `subPath`, a renewed certificate would not reach the running member.
            - { name: tls, mountPath: /tls, readOnly: true }
      volumes:
        - name: tls
          # The mode is 0440. The files belong to the pod's `fsGroup`.
          secret: { secretName: quorate-tls, defaultMode: 288 }
