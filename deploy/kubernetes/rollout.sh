#!/bin/sh
# Replaces the pods whose template has changed, one at a time: rollout.sh NAMESPACE
#
# The pods are evicted, not deleted, so the disruption budget keeps a ready pod running while another is down.
set -eu
namespace=${1:?usage: $0 NAMESPACE}

k() { kubectl --namespace "$namespace" "$@"; }
of_set() { k get statefulset quorate --output "jsonpath={$1}"; }

evict() {
    printf '{"apiVersion":"policy/v1","kind":"Eviction","metadata":{"name":"%s"}}' "$1" |
        k create --raw "/api/v1/namespaces/$namespace/pods/$1/eviction" --filename - >/dev/null
}

# Without the budget, nothing would stop the evictions.
k get poddisruptionbudget quorate >/dev/null
generation=$(of_set .metadata.generation)
k wait statefulset/quorate --for "jsonpath={.status.observedGeneration}=$generation" >/dev/null
outdated="app=quorate,controller-revision-hash,controller-revision-hash!=$(of_set .status.updateRevision)"
ready='{.status.conditions[?(@.type=="Ready")].status}'
while :; do
    pods=$(k get pods --selector "$outdated" --output "jsonpath={range .items[*]}$ready,{.metadata.name} {end}")
    [ -n "$pods" ] || break
    # A pod that is not ready comes first: the change may be what it needs.
    pod=$(echo "$pods" | xargs -n 1 | sed 's/^Unknown/False/' | LC_ALL=C sort | sed -n '1s/.*,//p')
    echo "replacing $pod"
    refusal=$(evict "$pod" 2>&1) || case $refusal in
        *Forbidden* | *Unauthorized*) echo "$refusal" >&2 && exit 1 ;;
        *) echo "waiting: $refusal" ;;
    esac
    sleep 5
done
replicas=$(of_set .spec.replicas)
k wait statefulset/quorate --for "jsonpath={.status.readyReplicas}=$replicas" --timeout 1h
