"""Cases for deploy/kubernetes/rollout.sh."""

from pathlib import Path

from cluster import DEPLOY
from kubernetes import FAULTY, Kubernetes
from network import CLIENTS
from rig import within


def start(kubernetes, image, patience=300):
    kubernetes.image = image
    variables = f"HOME={Path.cwd()}", f"KUBECONFIG={Path.cwd()}/kubeconfig"
    script = DEPLOY / "kubernetes/rollout.sh"
    return kubernetes.cluster.spawn(CLIENTS, "rollout", "env", *variables, script, "db", patience)


def corrected_image(cluster):
    """The first pod gets an image that does not start, and the manifest is corrected while the script waits."""
    kubernetes = Kubernetes(cluster)
    rollout = start(kubernetes, FAULTY)
    assert within(60, lambda: kubernetes.pods[1].image == FAULTY), "no pod is replaced"
    kubernetes.image = "second"
    assert rollout.wait(120) == 0, "the rollout has failed"
    assert [(pod.image, pod.is_ready) for pod in kubernetes.pods.values()] == [("second", True)] * 3, kubernetes.pods
    assert kubernetes.evicted == [1, 1, 2, 3], kubernetes.evicted


def faulty_image(cluster):
    """While the script waits for a pod that does not start, a second member fails. The old image restores the quorum."""
    kubernetes = Kubernetes(cluster)
    rollout = start(kubernetes, FAULTY, patience=12)
    assert within(60, lambda: kubernetes.pods[1].image == FAULTY), "no pod is replaced"
    cluster.kill(2)
    assert within(30, lambda: not kubernetes.ready()), "a pod is ready without a quorum"
    within(60, lambda: rollout.poll() is not None or len(kubernetes.evicted) > 1)
    assert kubernetes.evicted == [1], f"these pods were evicted: {kubernetes.evicted}"
    assert rollout.poll() == 1, "the script does not fail"
    assert "quorate-1 has the newest template, and is not ready" in Path("rollout.log").read_text()
    rollout = start(kubernetes, "first")
    assert within(60, lambda: kubernetes.ready() == [1, 3]), "the quorum does not return"
    cluster.start(2)
    assert rollout.wait(60) == 0, "the rollout has failed"
    assert kubernetes.evicted == [1, 1], kubernetes.evicted


def no_quorum(cluster):
    """Two members are down. Once one is back, the rollout begins with the other."""
    kubernetes = Kubernetes(cluster)
    cluster.kill(2)
    cluster.kill(3)
    assert within(30, lambda: not kubernetes.ready()), "a pod is ready without a quorum"
    rollout = start(kubernetes, "second")
    assert within(30, lambda: "too many pods are not ready" in Path("rollout.out").read_text()), "it does not wait"
    assert not kubernetes.evicted, f"these pods were evicted: {kubernetes.evicted}"
    cluster.start(2)
    assert rollout.wait(120) == 0, "the rollout has failed"
    assert kubernetes.evicted == [3, 1, 2], kubernetes.evicted
