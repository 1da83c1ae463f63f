#!/usr/bin/env python3
"""Runs a job of Nomad and a server of Vault on Consul's API of the program, each with a token. See ../README.md."""

import json
import sys
import urllib.request
from pathlib import Path

from harness import HTTP, TIMEOUT, get, isolate, run, start, until, write
from testbed.consul_cluster import start_cluster

NOMAD = "http://127.0.0.1:4646/v1"
VAULT = "http://127.0.0.1:8200/v1"

# /health redirects to /health/. The gRPC service serves while the file `broken` is absent.
APPLICATION = """
import http.server, os, sys
from concurrent.futures import ThreadPoolExecutor
import grpc
from grpc_health.v1 import health_pb2, health_pb2_grpc

class Health(health_pb2_grpc.HealthServicer):
    def Check(self, request, context):
        return health_pb2.HealthCheckResponse(status="NOT_SERVING" if os.path.exists(sys.argv[1]) else "SERVING")

server = grpc.server(ThreadPoolExecutor(2))
health_pb2_grpc.add_HealthServicer_to_server(Health(), server)
server.add_insecure_port(os.environ["NOMAD_ADDR_grpc"])
server.start()
os.makedirs("health", exist_ok=True)
http.server.ThreadingHTTPServer(("10.0.0.1", 9080), http.server.SimpleHTTPRequestHandler).serve_forever()
"""

JOB = """
job "shop" {
  update {
    min_healthy_time = "1s"
  }
  group "shop" {
    network {
      port "http" { static = 9080 }
      port "grpc" {}
    }
    service {
      name = "shop"
      port = "http"
      check {
        type     = "http"
        path     = "/health"
        interval = "1s"
        timeout  = "5s"
      }
      check {
        type     = "grpc"
        port     = "grpc"
        interval = "1s"
        timeout  = "5s"
      }
    }
    task "shop" {
      driver = "raw_exec"
      config {
        command = "PYTHON"
        args    = ["HERE/application.py", "HERE/broken"]
      }
      template {
        data        = "{{ key \\"shop/mode\\" }}:{{ range service \\"db\\" }} {{ .Address }}:{{ .Port }}{{ end }}"
        destination = "local/settings"
        change_mode = "noop"
      }
    }
  }
}
"""

# The fingerprints of clouds would ask their metadata addresses.
NOMAD_SETTINGS = """
data_dir             = "HERE/nomad"
disable_update_check = true
advertise {
  http = "10.0.0.1"
  rpc  = "10.0.0.1"
  serf = "10.0.0.1"
}
client {
  network_interface = "nomad0"
  cpu_total_compute = 2000
  options           = {
    "fingerprint.denylist" = "env_aws,env_gce,env_azure,env_digitalocean"
    "driver.allowlist"     = "raw_exec"
  }
  template {
    wait {
      min = "10ms"
      max = "100ms"
    }
  }
}
consul { address = "127.0.0.1:8500" }
"""

VAULT_SETTINGS = """
disable_mlock = true
api_addr      = "http://10.0.0.1:8200"
storage "inmem_ha" {}
listener "tcp" {
  address     = "0.0.0.0:8200"
  tls_disable = true
}
service_registration "consul" {
  address = "127.0.0.1:8500"
  token   = "TOKEN"
}
"""


def write_with_paths(name, text):
    write(name, text.replace("HERE", str(Path.cwd())).replace("PYTHON", sys.executable))


def statuses(agent, service):
    return {check["Type"]: check["Status"] for check in agent.get(f"health/checks/{service}")}


def nomad_job(local, remote):
    def rendered():
        return get("http://10.0.0.1:9080/local/settings")

    run("ip link add nomad0 type veth peer name nomad1 && ip address add 10.0.0.1/32 dev nomad0 && ip link set nomad0 up")
    write("application.py", APPLICATION)
    write_with_paths("nomad.hcl", NOMAD_SETTINGS)
    write_with_paths("job.hcl", JOB)
    remote.put("kv/shop/mode", "open")

    # Templates only send a token from Nomad's environment, not the one in its `consul` block.
    token = local.token("nomad", "-service='*' -read-value='shop/*'")
    nomad = start("nomad", f"env CONSUL_HTTP_TOKEN={token} nomad agent -dev -bind=0.0.0.0 -config=nomad.hcl")
    until("Nomad's client", lambda: [node["Status"] for node in json.loads(get(f"{NOMAD}/nodes"))], ["ready"])

    run("nomad job run -detach job.hcl")
    until("the checks", lambda: statuses(remote, "shop"), {"http": "passing", "grpc": "passing"})
    until("the deployment", lambda: [it["Status"] for it in json.loads(get(f"{NOMAD}/deployments"))], ["successful"])
    until("the template without instances", rendered, "open:")
    print("ok: Nomad deploys a job with a gRPC check and a redirecting check")

    remote.put("agent/service/register", {"Name": "db", "Port": 5432})
    until("the template with an instance", rendered, "open: 10.0.0.2:5432")
    for number in range(20):
        remote.put("kv/shop/mode", f"sale-{number}")
    until("the template with the last value", rendered, "sale-19: 10.0.0.2:5432")

    local.stop()
    remote.put("kv/shop/mode", "closed")
    local.launch()
    until("the template after a restart of the agent", rendered, "closed: 10.0.0.2:5432")
    print("ok: its template follows services and values, also across a restart of the agent")

    write("broken", "")
    until("the failed gRPC check", lambda: statuses(remote, "shop"), {"http": "passing", "grpc": "critical"})
    run("nomad job stop -detach shop")
    until("the end of the job", lambda: remote.get("catalog/service/shop"), [])
    nomad.kill()
    print("ok: its check fails with the application, and its service ends with the job")


def vault_registration(local, remote):
    def call(path, body, token=""):
        request = urllib.request.Request(f"{VAULT}/sys/{path}", json.dumps(body).encode(), {"X-Vault-Token": token}, method="PUT")
        with HTTP.open(request, timeout=TIMEOUT) as response:
            return json.loads(response.read() or "null")

    def active():
        return run(f"dig +short -p 8600 @{remote.host} active.vault.service.consul").split()

    write("vault.hcl", VAULT_SETTINGS.replace("TOKEN", local.token("vault", "-service=vault")))
    vault = start("vault", "vault server -config=vault.hcl")
    until("Vault's API", lambda: json.loads(get(f"{VAULT}/sys/init"))["initialized"], False)
    until("the sealed Vault", lambda: statuses(remote, "vault"), {"ttl": "critical"})

    secrets = call("init", {"secret_shares": 1, "secret_threshold": 1})
    call("unseal", {"key": secrets["keys"][0]})
    until("the active Vault", active, ["10.0.0.1"])
    until("the seal", lambda: call("seal", {}, secrets["root_token"]), None)
    until("the end of the active Vault", active, [])

    vault.terminate()
    until("the end of Vault", lambda: remote.get("catalog/service/vault"), [])
    print("ok: Vault registers, is found while it is unsealed, and deregisters")


def test(program):
    local, remote = start_cluster(program, 2, with_tokens=[1])
    vault_registration(local, remote)
    nomad_job(local, remote)


if __name__ == "__main__":
    sys.exit(isolate(test, "PROGRAM", ["dig", "ip"], ["nomad", "vault"]))
