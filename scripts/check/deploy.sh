#!/bin/sh
# Checks the files in deploy/ against their schemas. A check whose tool is missing is
# reported and skipped. The tests in tests/it/process/deploy run the commands in these files.
set -eu
cd "$(dirname "$0")/../.."
. scripts/lib.sh

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT

if can_check "the systemd unit" systemd-analyze; then
    # The unit must name an existing executable.
    sed 's|^ExecStart=[^ ]*|ExecStart=/bin/true|' deploy/systemd/quorate.service >"$dir/quorate.service"
    systemd-analyze verify --man=no "$dir/quorate.service"
    echo "deploy/systemd/quorate.service is valid"
fi

if can_check "the Kubernetes manifests" kubernetes-validate; then
    kubernetes-validate --strict --quiet deploy/kubernetes/quorate.yaml
    echo "deploy/kubernetes/quorate.yaml is valid"
fi

if can_check "the patches of the manifest" kubectl; then
    kubectl kustomize deploy/kubernetes | grep -q 'secretName: quorate-tls'
    echo "deploy/kubernetes/tls.yaml applies to the manifest"

    cp deploy/kubernetes/*.yaml "$dir"
    echo '  - path: repair.yaml' >>"$dir/kustomization.yaml"
    kubectl kustomize "$dir" >"$dir/repairing"
    grep -q -e '- sleep' "$dir/repairing" || fail "the repair pod runs a member"
    if grep livenessProbe "$dir/repairing"; then fail "a probe would restart the repair pod"; fi
    echo "deploy/kubernetes/repair.yaml applies to the manifest"
fi

if can_check "the alerts" promtool; then
    promtool check rules deploy/prometheus/alerts.yml
    promtool test rules tests/prometheus/alerts.yml
fi

scripts/package/licences.sh >/dev/null
echo "every library in the packages has a licence text"
