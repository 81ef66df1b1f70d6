"""Published ports and stacks on three machines, with an outsider in their LAN."""

import json
import signal
import subprocess
from pathlib import Path

from machine import TIMEOUT, Machine, until

HOSTS = {"m1": "10.0.0.1", "m2": "10.0.0.2", "m3": "10.0.0.3", "outsider": "10.0.0.200"}
TRUSTED = "--trusted_networks=10.0.0.0/28"
# Answers with its app's ID over TCP and UDP. Over TCP it first reads everything, and pads the answer to the same size.
SERVER = """import os, socket, sys, threading
name, address = os.environ["MARATHON_APP_ID"].encode(), ("", int(sys.argv[1]))
tcp, udp = socket.create_server(address), socket.socket(type=socket.SOCK_DGRAM)
udp.bind(address)
def datagrams():
    while True: udp.sendto(name, udp.recvfrom(9000)[1])
def stream(client):
    with client: client.sendall(name.ljust(len(client.makefile("rb").read())))
threading.Thread(target=datagrams).start()
while True: threading.Thread(target=stream, args=tcp.accept()[:1]).start()
"""
# Both requests exceed the MTU.
TCP = """s = create_connection(to, 1); s.settimeout(30); print(flush=True); sys.stdin.read()
s.sendall(bytes(200000)); s.shutdown(SHUT_WR); print(s.makefile().read())"""
UDP = """s = socket(type=SOCK_DGRAM); s.settimeout(1); s.bind(("", 20000)); s.connect(to)
s.send(bytes(3000)); print(s.recv(99).decode())"""
# A VXLAN-GPE header and the start of an IPv4 packet.
FORGE = """s = socket(type=SOCK_DGRAM); s.bind(("", %d)); s.sendto(bytes([12, 0, 0, 1, 0, 0, 0, 0, 69]) + bytes(60), to); print("sent")"""
FROM_PORT_700 = """create_connection(to, 30, ("", 700))"""
PEER_PORT = """s = create_server(to); print(flush=True); print(s.accept()[1][1])"""
TO_OWN_LISTENER = """s = create_server(to, family=AF_INET6); print("refused" if socket(AF_INET6).connect_ex(to) else "connected")"""
NOBODY = "import encodings.idna, os; os.setuid(65534)\n"


def client(enter, host, port, code=TCP):
    command = [*enter, "python3", "-Sc", f"import sys; from socket import *; to = {(host, port)}\n{code}"]
    return subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True)


def answer(process):
    return process.communicate(timeout=TIMEOUT)[0].strip()


def expect(app_id, *request):
    until(f"{request} reaches {app_id}", lambda: answer(client(*request)) == app_id)


def output(enter, script):
    return subprocess.check_output([*enter, "sh", "-ec", script], text=True)


def inside(app_id):
    """Returns the prefix of a command that runs in the app's container."""
    find = lambda: subprocess.run(["pgrep", "-f", f"^python3 .* {app_id}$"], capture_output=True, text=True).stdout.split()
    until(f"{app_id} runs", find)
    return ["nsenter", "--net", "--mount", f"--target={find()[0]}"]


def app(app_id, machine, published=None, bridged=True, loopback_only=False):
    stack = app_id.count("/") > 1
    ports = [{"published": published, "loopbackOnly": loopback_only}] if published else []
    mapping = {"containerPort": 80, "protocol": "udp,tcp"} | ({} if stack else {"hostPort": 0})
    bridge = {"networks": [{"mode": "container/bridge"}], "container": {"type": "MESOS", "portMappings": [mapping] * len(ports)}}
    return (bridge if bridged else {"portDefinitions": [{"port": 0, "protocol": "udp,tcp"}]}) | {
        "id": app_id,
        "cmd": f'exec python3 -Sc "$SERVER" {80 if bridged or stack else "$PORT0"} {app_id}',
        "env": {"SERVER": SERVER},
        "cpus": 0.1,
        "constraints": [["hostname", "IS", machine]],
        "extensions": {"network": {"stack": stack, "ports": ports}},
    }


def deploy(master, *apps):
    Path("apps.json").write_text(json.dumps(apps))
    headers = "-H Content-Type:application/json -H Mesos-Extensions:1"
    master.sh(f"curl -sS --noproxy '*' --fail-with-body --retry 30 -X PUT {headers} -d @apps.json 127.0.0.1:5050/services/v2/apps")


def service_addresses():
    m1, m2, m3, outsider = machines = [Machine(name, HOSTS) for name in HOSTS]
    for machine in machines:
        machine.plug_in(HOSTS[machine.name])
        # The strictest common setup: Red Hat's reverse path filter and Docker's policy.
        machine.sh("echo 1 >/proc/sys/net/ipv4/conf/all/rp_filter; iptables -P FORWARD DROP")
    master = m1.master(TRUSTED, "--services", "--advertise_ip=10.0.0.1")
    flags = ["--master=10.0.0.1", TRUSTED, "--isolation=filesystem/linux,network/cni", "--registration_backoff_factor=10ms"]
    start = lambda machine: machine.agent(*flags, f"--ip={HOSTS[machine.name]}", f"--hostname={machine.name}")
    agents = [start(machine) for machine in (m1, m2, m3)]
    m1.wait_for_agents(3, "--master=10.0.0.1")
    shop = [app("/shop/web", "m1", 8001), app("/shop/db", "m2", 8002, loopback_only=True)]
    deploy(m1, *shop, app("/blog/db", "m2"), app("/bridged", "m1", 8003), app("/host", "m1", 8004, bridged=False))
    web, db, blog = map(inside, ["/shop/web", "/shop/db", "/blog/db"])
    # Running containers learn the names of new services.
    deploy(m1, app("/shop/tool", "m3", bridged=False))

    for code in (TCP, UDP):
        for app_id, port in [("/shop/web", 8001), ("/bridged", 8003), ("/host", 8004)]:
            for machine in (m1, m3):
                expect(app_id, machine.enter, "127.0.0.1", port, code)
                for source in (outsider.enter, m1.enter, web):
                    expect(app_id, source, HOSTS[machine.name], port, code)
        expect("/shop/db", m3.enter, "127.0.0.1", 8002, code)
        expect("/shop/db", web, "db", 80, code)
        expect("/blog/db", blog, "db", 80, code)
        expect("/shop/tool", web, "tool", 80, code)
        expect("/shop/db", inside("/shop/tool"), "db", 80, code)

    outsider.sh("ip route add default via 10.0.0.2")
    bridge_ip, overlay_ip = output(db, "hostname -I").split()
    virtual_ip = output(web, "getent hosts db").split()[0]
    closed = [(source, ip, 80) for source in (outsider.enter, blog) for ip in (bridge_ip, overlay_ip, virtual_ip)]
    closed += [(outsider.enter, "10.0.0.2", 8002), (m1.enter, overlay_ip, 80), (m1.enter, virtual_ip, 80)]
    closed += [(m2.enter, bridge_ip, 80, NOBODY + code) for code in (TCP, UDP)]
    expect("/shop/db", m2.enter, "127.0.0.1", 8002, NOBODY + TCP)
    for request, process in [(request, client(*request)) for request in closed]:
        assert answer(process) == "", request

    # Another user's listener does not get the IPv6 clients of a published port.
    if Path("/proc/net/if_inet6").exists():
        for port, result in [(8001, "refused"), (8002, "refused"), (8009, "connected")]:
            expect(result, m3.enter, "::1", port, NOBODY + TO_OWN_LISTENER)

    # An NFS server trusts the privileged ports of an agent.
    for source, machine, host in [(inside("/bridged"), outsider, HOSTS["outsider"]), (web, m3, "tool")]:
        server = client(machine.enter, "", 2049, PEER_PORT)
        assert server.stdout.readline() == "\n"
        answer(client(source, host, 2049, FROM_PORT_700))
        assert int(answer(server)) >= 1024, host

    # The forged packet is malformed, so the receiver counts it once it has left the tunnel. Only the last sender is trusted.
    for source, port in [(outsider.enter, 600), (web, 600), (db, 600), (m1.enter, 6000), (m1.enter, 600)]:
        assert answer(client(source, "10.0.0.2", 4799, FORGE % port)) == "sent"
    decapsulated = lambda: int(output(m2.enter, "nstat -asz IpInHdrErrors").split()[2])
    until("the agent's packet arrives", decapsulated)
    assert decapsulated() == 1

    connection = client(web, "db", 80, TCP.replace("(to, 1)", "(to)"))
    assert connection.stdout.readline() == "\n"
    for daemon in (master, *agents[:2]):
        daemon.kill()
        daemon.wait()
    expect("/shop/web", outsider.enter, "10.0.0.2", 8001)
    m2.sh("nft flush ruleset")
    start(m2)
    expect("/shop/web", outsider.enter, "10.0.0.2", 8001)
    assert answer(connection) == "/shop/db"

    agents[2].send_signal(signal.SIGUSR1)
    agents[2].wait(TIMEOUT)
    left = output(m3.enter, "ip link; nft list tables; iptables -S")
    assert "mesos" not in left, left
