"""A real Kubernetes with one node, in the namespaces of the test. It has no route to the outside."""

import json
import os
import secrets
import shutil
from ipaddress import ip_address
from pathlib import Path

import kubernetes_sandbox
from harness import run, start, until, write

CNI = "/usr/lib/cni"
PROGRAMS = ["etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler", "kube-proxy", "kubelet", "kubectl", "coredns"]
PROGRAMS += ["containerd", "ctr", "runc", f"{CNI}/bridge", "iptables", "podman", "busybox", "openssl", "curl"]
NODE = "10.79.0.1"
PODS = "10.79.0.0/24"
SERVICES = "10.79.1.0/24"
SOCKET = "/run/test/containerd.sock"
VOLUMES = 16


def start_cluster():
    """Starts all but DNS. `kubectl` then works without flags."""
    kubernetes_sandbox.enter()
    os.environ.update(HOME=os.getcwd(), KUBECONFIG=os.path.abspath("kubeconfig"), NO_PROXY="*", no_proxy="*")
    # A bridge without a fixed hardware address changes it when pods come and go.
    run(f"ip link add pods address 02:00:00:00:00:01 type bridge && ip address add {NODE}/24 dev pods && ip link set pods up")
    run(f"ip route add {SERVICES} dev pods")

    start_control_plane()
    start_containerd()
    load_image("pause", ["busybox"], 'FROM scratch\nCOPY busybox /bin/\nUSER 65535\nCMD ["busybox", "sleep", "1d"]\n')
    start_node()
    create_volumes()


def start_control_plane():
    names = f"-subj /CN=kubernetes -addext subjectAltName=IP:{NODE}"
    run(f"openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes {names} -keyout api.key -out api.crt")
    token = secrets.token_hex()
    write("tokens.csv", f"{token},admin,admin,system:masters\n")
    run(f"kubectl config set-cluster test --server=https://{NODE}:6443 --certificate-authority=api.crt")
    run(f"kubectl config set-credentials admin --token={token}")
    run("kubectl config set-context test --cluster=test --user=admin && kubectl config use-context test")

    start("etcd", "etcd --data-dir=etcd")
    flags = [
        f"--etcd-servers=http://127.0.0.1:2379 --advertise-address={NODE} --service-cluster-ip-range={SERVICES}",
        "--tls-cert-file=api.crt --tls-private-key-file=api.key --token-auth-file=tokens.csv",
        "--service-account-issuer=test --service-account-key-file=api.crt --service-account-signing-key-file=api.key",
        "--kubelet-preferred-address-types=InternalIP",
    ]
    start("apiserver", f"kube-apiserver {' '.join(flags)}")
    until("the API server", lambda: run(f"curl -s --cacert api.crt --oauth2-bearer {token} https://{NODE}:6443/readyz"), "ok")

    common = "--kubeconfig=kubeconfig --leader-elect=false --secure-port=0"
    start("controllers", f"kube-controller-manager {common} --flex-volume-plugin-dir=/run/volume-plugins")
    # A busy scheduler can miss the change of a claim, and would try its pod again only after 5 minutes.
    start("scheduler", f"kube-scheduler {common} --pod-max-in-unschedulable-pods-duration=5s")


def start_containerd():
    addresses = {"type": "host-local", "subnet": PODS, "routes": [{"dst": SERVICES}]}
    bridge = {"type": "bridge", "bridge": "pods", "isGateway": True, "ipam": addresses}
    write("/run/cni-config/pods.conflist", json.dumps({"cniVersion": "1.0.0", "name": "pods", "plugins": [bridge]}))
    write("containerd.toml", f"""
        version = 2
        disabled_plugins = ["io.containerd.internal.v1.opt", "io.containerd.snapshotter.v1.aufs"]
        [grpc]
        address = "{SOCKET}"
        [plugins."io.containerd.grpc.v1.cri"]
        sandbox_image = "localhost/pause:latest"
        # Profiles and scores would affect the whole machine.
        disable_apparmor = true
        restrict_oom_score_adj = true
        cni = {{ bin_dir = "{CNI}", conf_dir = "/run/cni-config" }}
    """)
    start("containerd", "containerd --config containerd.toml")
    until("containerd", Path(SOCKET).exists)


def load_image(name, programs, dockerfile):
    """Builds localhost/NAME in the directory NAME, with the programs and their libraries, and loads it into the node."""
    run(f"mkdir -p {name}/libraries")
    for program in map(shutil.which, programs):
        shutil.copy(program, name)
        run(f"ldd {program} | grep -o '/[^ ]*' | xargs -r cp -L --parents -t {name}/libraries")
    write(f"{name}/Dockerfile", dockerfile + "COPY libraries /\n")

    podman = "podman --storage-driver=vfs --cgroup-manager=cgroupfs --events-backend=none --network-config-dir=/run/podman-networks"
    run(f"{podman} build --format=docker --layers=false --network=none -t localhost/{name} {name}")
    run(f"{podman} save localhost/{name} | ctr -a {SOCKET} -n k8s.io images import -")


def start_node():
    config = {
        "apiVersion": "kubelet.config.k8s.io/v1beta1",
        "kind": "KubeletConfiguration",
        "containerRuntimeEndpoint": f"unix://{SOCKET}",
        "authentication": {"anonymous": {"enabled": True}, "webhook": {"enabled": False}},
        "authorization": {"mode": "AlwaysAllow"},
        "clusterDNS": [NODE],
        "clusterDomain": "cluster.local",
        "resolvConf": "",
        "protectKernelDefaults": True,
        "oomScoreAdj": 0,
        "volumePluginDir": "/run/volume-plugins",
        "failSwapOn": False,
        "localStorageCapacityIsolation": False,
        "evictionHard": {"memory.available": "0%"},
    }
    write("kubelet.json", json.dumps(config))
    common = "--kubeconfig=kubeconfig --hostname-override=node"
    start("kubelet", f"kubelet {common} --config=kubelet.json --node-ip={NODE}")
    run("kubectl wait node/node --for=create --timeout=2m && kubectl wait node/node --for=condition=Ready --timeout=2m")

    # The size of the conntrack table is a setting of the whole machine: 0 keeps it.
    start("proxy", f"kube-proxy {common} --conntrack-max-per-core=0 --oom-score-adj=0")


def create_volumes():
    """A default storage class with local volumes. As with a provisioner, each new claim gets an empty one."""
    metadata = {"name": "local", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}}
    binding = {"provisioner": "kubernetes.io/no-provisioner", "volumeBindingMode": "WaitForFirstConsumer"}
    items = [{"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": metadata, **binding}]

    any_node = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "Exists"}]}
    for number in range(VOLUMES):
        path = Path(f"/var/lib/volumes/volume-{number}")
        path.mkdir(parents=True)
        spec = {
            "storageClassName": "local",
            "capacity": {"storage": "1Gi"},
            "accessModes": ["ReadWriteOnce"],
            "local": {"path": str(path)},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [any_node]}},
        }
        items.append({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": path.name}, "spec": spec})

    write("volumes.json", json.dumps({"apiVersion": "v1", "kind": "List", "items": items}))
    run("kubectl create -f volumes.json")


def start_dns():
    """CoreDNS, with the cache times that kubeadm configures."""
    write("Corefile", f""". {{
        bind {NODE}
        errors
        kubernetes cluster.local {{
            kubeconfig {os.environ["KUBECONFIG"]} test
            ttl 30
        }}
        cache 30
    }}""")
    start("coredns", "coredns")


def send_signal(pod, name):
    """Signals the process of the pod, without the knowledge of the kubelet."""
    [container] = pod["status"]["containerStatuses"]
    run(f"ctr -a {SOCKET} -n k8s.io tasks kill -s {name} {container['containerID'].removeprefix('containerd://')}")


def set_next_address(address):
    """The next pod gets this address. The CNI plugin would reuse it only after all others."""
    write("/var/lib/cni/networks/pods/last_reserved_ip.0", str(ip_address(address) - 1))
