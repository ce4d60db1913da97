"""As much of Kubernetes as `rollout.sh` uses: an API server for kubectl, and a StatefulSet whose pods are the members."""

import http.server
import json
import threading
import time
from dataclasses import dataclass
from pathlib import Path

from network import background

# No pod starts with this image.
FAULTY = "typo"

RESOURCES = {
    "/api/v1": ("pods", "Pod"),
    "/apis/apps/v1": ("statefulsets", "StatefulSet"),
    "/apis/policy/v1": ("poddisruptionbudgets", "PodDisruptionBudget"),
}


@dataclass
class Pod:
    image: str
    is_ready: bool = True
    is_stopping: bool = False
    version: int = 0


class Kubernetes:
    """An image also stands for the revision of the template."""

    def __init__(self, cluster):
        self.cluster, self.image, self.lock = cluster, "first", threading.Lock()
        self.pods = {member: Pod(self.image) for member in cluster.ids}
        self.evicted = []
        for member in self.pods:
            background(self.run_pod, member)
        server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        server.kubernetes = self
        background(server.serve_forever)
        config = {
            "current-context": "test",
            "contexts": [{"name": "test", "context": {"cluster": "test"}}],
            "clusters": [{"name": "test", "cluster": {"server": f"http://127.0.0.1:{server.server_port}"}}],
        }
        Path("kubeconfig").write_text(json.dumps(config))

    def run_pod(self, member):
        """Probes a pod, and replaces it after an eviction."""
        while True:
            pod = self.pods[member]
            if pod.is_stopping:
                if process := self.cluster.members.pop(member, None):
                    process.terminate()
                    process.wait()
                self.pods[member] = pod = Pod(self.image, is_ready=False, version=pod.version + 1)
                if pod.image != FAULTY:
                    self.cluster.start(member)
            if self.cluster.is_ready(member) != pod.is_ready:
                pod.is_ready, pod.version = not pod.is_ready, pod.version + 1
            time.sleep(0.5)

    def ready(self):
        return [member for member, pod in self.pods.items() if pod.is_ready and not pod.is_stopping]

    def evict(self, eviction):
        """Applies the manifest's budget, which always allows the eviction of a pod that is not ready."""
        member = int(eviction["metadata"]["name"].removeprefix("quorate-"))
        with self.lock:
            pod = self.pods[member]
            if pod.is_ready and len(self.ready()) < len(self.pods):
                return 429, {"kind": "Status", "apiVersion": "v1", "status": "Failure", "message": "the budget"}
            pod.is_stopping = True
            self.evicted.append(member)
        return 201, {}

    def describe(self, member, pod):
        metadata = {"name": f"quorate-{member}", "resourceVersion": str(pod.version)}
        metadata["labels"] = {"controller-revision-hash": pod.image}
        if pod.is_stopping:
            metadata["deletionTimestamp"] = "2000-01-01T00:00:00Z"
        status = {"phase": "Pending" if pod.image == FAULTY else "Running"}
        status["conditions"] = [{"type": "Ready", "status": str(pod.is_ready)}]
        return {"metadata": metadata, "status": status}

    def get(self, path):
        group, _, resource = path.partition("/namespaces/db/")
        if path == "/api":
            return {"versions": ["v1"]}
        if path == "/apis":
            names = ("apps", "policy")
            return {"groups": [{"name": n, "versions": [{"groupVersion": f"{n}/v1", "version": "v1"}]} for n in names]}
        if group not in RESOURCES:
            return {}
        (name, kind), version = RESOURCES[group], group.split("/", 2)[2]
        if not resource:
            return {"groupVersion": version, "resources": [{"name": name, "kind": kind, "namespaced": True}]}
        if kind == "Pod":
            return {"apiVersion": version, "kind": "PodList", "items": [self.describe(*it) for it in self.pods.items()]}
        return {
            "apiVersion": version,
            "kind": kind,
            "metadata": {"name": "quorate", "generation": 1},
            "spec": {"replicas": len(self.pods), "template": {"spec": {"containers": [{"image": self.image}]}}},
            "status": {"observedGeneration": 1, "updateRevision": self.image},
        }


class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.reply(200, self.server.kubernetes.get(self.path.partition("?")[0]))

    def do_POST(self):
        body = b""
        while length := int(self.rfile.readline(), 16):
            body += self.rfile.read(length + 2)
        self.rfile.readline()
        self.reply(*self.server.kubernetes.evict(json.loads(body)))

    def reply(self, status, body):
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.end_headers()
        self.wfile.write(json.dumps(body).encode())

    def log_message(self, *_):
        pass
