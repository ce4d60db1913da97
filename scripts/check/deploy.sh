#!/bin/sh
# Checks the files in deploy/ against their schemas. A check whose tool is missing is
# reported and skipped. The tests in tests/it/process/deploy run the commands in these files.
set -eu
cd "$(dirname "$0")/../.."

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT

if command -v systemd-analyze >/dev/null 2>&1; then
    # The unit must name an existing executable.
    sed 's|^ExecStart=[^ ]*|ExecStart=/bin/true|' deploy/systemd/quorate.service >"$dir/quorate.service"
    systemd-analyze verify --man=no "$dir/quorate.service"
    echo "deploy/systemd/quorate.service is valid"
else
    echo "note: systemd-analyze is not installed: the systemd unit is not checked"
fi

if command -v kubernetes-validate >/dev/null 2>&1; then
    kubernetes-validate --strict --quiet deploy/kubernetes/quorate.yaml
    echo "deploy/kubernetes/quorate.yaml is valid"
else
    echo "note: kubernetes-validate is not installed: the Kubernetes manifests are not checked"
fi

if command -v kubectl >/dev/null 2>&1; then
    kubectl kustomize deploy/kubernetes | grep -q 'secretName: quorate-tls'
    echo "deploy/kubernetes/tls.yaml applies to the manifest"
else
    echo "note: kubectl is not installed: the patch for TLS is not checked"
fi

if command -v promtool >/dev/null 2>&1; then
    promtool check rules deploy/prometheus/alerts.yml
    promtool test rules tests/prometheus/alerts.yml
else
    echo "note: promtool is not installed: the alerts are not checked"
fi

scripts/package/licences.sh >/dev/null
echo "every library in the packages has a licence text"
