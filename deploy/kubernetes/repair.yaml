# The pod for a restore or another repair, as a patch for the StatefulSet. It has a member's image, settings and volume,
# but runs no member, and never becomes ready. docs/deploy.md has the steps.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: quorate
spec:
  template:
    spec:
      # As a container's first process, `sleep` ignores SIGTERM.
      terminationGracePeriodSeconds: 1
      containers:
        - name: quorate
          command: [sleep]
          args: [infinity]
          # A failing probe would restart the container in the middle of the repair.
          livenessProbe: null
