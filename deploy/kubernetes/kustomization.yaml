# The cluster with TLS: kubectl apply -k deploy/kubernetes
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [quorate.yaml]
patches:
  - path: tls.yaml
