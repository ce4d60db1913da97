#!/bin/sh
# Replaces the pods whose template has changed, one at a time: rollout.sh NAMESPACE [SECONDS]
#
# Exits with 0 once every pod has the newest template and is ready, and with 1 after SECONDS (300) without progress.
# Each round reads the facts anew, so the manifest may be corrected while the script runs.
set -eu
usage="usage: $0 NAMESPACE [SECONDS]"
namespace=${1:?$usage} patience=${2:-300}
case $patience in *[!0-9]*) echo "$usage" >&2 && exit 2 ;; esac

k() { kubectl --namespace "$namespace" "$@"; }

set_fields='{.metadata.generation},{.status.observedGeneration},{.spec.replicas},{.status.updateRevision}'
pod_fields='{.metadata.name},{.metadata.labels.controller-revision-hash},{.metadata.deletionTimestamp},'
pod_fields=$pod_fields'{.status.conditions[?(@.type=="Ready")].status},{.metadata.resourceVersion},{.status.phase}'

# Prints a line for the StatefulSet, and one for each of its pods.
read_facts() {
    k get statefulset quorate --output "jsonpath=$set_fields{'\n'}" &&
        k get pods --selector app=quorate,controller-revision-hash --output "jsonpath={range .items[*]}$pod_fields{'\n'}{end}"
}

# Prints the next step: `done`, `wait REASON`, or `evict POD REVISION RESOURCE_VERSION`.
next_step() {
    facts=$(read_facts) || { echo "wait kubectl has failed" && return; }
    echo "$facts" | awk -F , '
        NR == 1 { is_observed = $1 == $2; replicas = $3; newest = $4; next }
        { pods++ }
        $3 != "" { stopping = $1 }
        $4 != "True" { unready++; unready_names = unready_names " " $1 }
        $4 != "True" && $2 == newest { unproven = $1; if ($6 == "Pending") is_unstartable = 1 }
        # A pod that has not started or is not ready comes first: the change may be what it needs.
        { need = $4 == "True" ? 1 : $6 == "Pending" ? 3 : 2 }
        $2 != newest && need > target_need { target = $1 " " newest " " $5; target_need = need }
        END {
            # At most five pods vote.
            spare = int(((replicas < 5 ? replicas : 5) - 1) / 2)
            if (!is_observed) print "wait Kubernetes has not processed the change"
            else if (stopping) print "wait " stopping " is stopping"
            else if (pods != replicas) print "wait there are " pods + 0 " pods instead of " replicas
            # A pod that has not started has no vote to lose, and the quorum may need it.
            else if (target_need == 3 && !is_unstartable) print "evict " target
            # The new template may be faulty, so no further pod may get it.
            else if (unproven) print "wait " unproven " has the newest template, and is not ready"
            # Without a quorum, the disruption budget also allows the eviction of a pod that works.
            else if (unready > spare) print "wait too many pods are not ready:" unready_names
            else if (target) print "evict " target
            else print "done"
        }'
}

# evict POD RESOURCE_VERSION: fails if the pod has changed since it was read, or if the disruption budget forbids it.
evict() {
    k create --raw "/api/v1/namespaces/$namespace/pods/$1/eviction" --filename - >/dev/null <<END
{"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "$1"},
 "deleteOptions": {"preconditions": {"resourceVersion": "$2"}}}
END
}

give_up() {
    echo "error: the rollout is incomplete, and has made no progress for $patience s: $1" >&2
    echo "Correct the manifest or repair the pods, and run this script again. If all pods crash, delete them." >&2
    exit 1
}

# Only the budget can see an eviction by another program, such as the drain of a node.
k get poddisruptionbudget/quorate statefulset/quorate >/dev/null
step='' evicted='' progressed=$(date +%s)
while :; do
    earlier=$step step=$(next_step)
    reason="the pods keep changing"
    case $step in
        wait*)
            reason=${step#wait }
            [ "$step" = "$earlier" ] || echo "waiting: $reason"
            ;;
        # A step must be due in two rounds, because a pod can fail soon after it has become ready.
        "$earlier")
            [ "$step" != "done" ] || break
            # shellcheck disable=SC2086 # the step is split into its words
            set -- $step
            if reason=$(evict "$2" "$4" 2>&1); then
                echo "replacing $2"
                reason="$2 comes back with an old template"
                case $evicted in *" $2,$3 "*) ;; *) evicted="$evicted $2,$3 " progressed=$(date +%s) ;; esac
            else
                case $reason in *Forbidden* | *Unauthorized*) echo "$reason" >&2 && exit 1 ;; esac
                echo "waiting: $reason"
            fi
            ;;
    esac
    [ $(($(date +%s) - progressed)) -le "$patience" ] || [ "$step" = "done" ] || give_up "$reason"
    sleep 2
done
image=$(k get statefulset quorate --output 'jsonpath={.spec.template.spec.containers[0].image}')
echo "all pods are ready, and have the newest template, with the image $image"
