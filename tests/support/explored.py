"""A small controller to explore, and its scenario. It uses only the standard library, so it starts quickly.

explored.py controller [BUG]    keeps two Secrets for each labelled ConfigMap
explored.py databases           creates a Secret for each Database, and a second one if it is interrupted
explored.py scenario STEP...    +NAME creates such a ConfigMap, and -NAME deletes it; ?NAME waits up to 3 s
                                for it to be ready, and !NAME fails if it then is not
"""

import base64
import http.client
import json
import os
import re
import ssl
import sys
import time
from pathlib import Path

PARENTS = "configmaps?labelSelector=explored"


class Api:
    def __init__(self, group="api/v1"):
        self.group = group
        path = Path(os.environ["KUBECONFIG"])
        config = dict(re.findall(r"([\w-]+): (\S+)", path.read_text()))
        pair = path.with_suffix(".pem")
        pair.write_bytes(b"".join(base64.b64decode(config[f"client-{part}-data"]) for part in ("certificate", "key")))
        self.tls = ssl.create_default_context(cadata=base64.b64decode(config["certificate-authority-data"]).decode())
        self.tls.load_cert_chain(pair)
        self.host = config["server"].removeprefix("https://")

    def open(self, method, path, body=None):
        connection = http.client.HTTPSConnection(self.host, context=self.tls)
        headers = {"content-type": "application/json"}
        connection.request(method, f"/{self.group}/namespaces/default/{path}", body and json.dumps(body), headers)
        return connection.getresponse()

    def call(self, method, path, body=None, tolerate=0):
        reply = self.open(method, path, body)
        if reply.status >= 300 and reply.status != tolerate:
            raise ConnectionError(reply.read())
        return None if reply.status == tolerate else json.load(reply)


def reconcile(api, parent, bug):
    name = parent["metadata"]["name"]
    path, children = f"configmaps/{name}", [f"{name}-user", f"{name}-admin"]
    if bug != "trusts-cache" and not (parent := api.call("GET", path, tolerate=404)):
        return
    if "deletionTimestamp" in parent["metadata"]:
        for child in children:
            api.call("DELETE", f"secrets/{child}", tolerate=404)
        parent["metadata"]["finalizers"] = []
        api.call("PUT", path, parent, tolerate=409)
        return
    if bug != "no-finalizer" and not parent["metadata"].get("finalizers"):
        parent["metadata"]["finalizers"] = ["example.com/secrets"]
        api.call("PUT", path, parent, tolerate=409)  # after a conflict, an event follows too
        return
    for child in children:
        secret = {"metadata": {"name": child}, "stringData": {"password": os.urandom(8).hex()}}
        if not api.call("POST", "secrets", secret, tolerate=409) and bug == "not-atomic":
            break
    parent["data"] = {"ready": os.urandom(8).hex() if bug == "loops" else "true"}
    api.call("PUT", path, parent, tolerate=409)


def control(api, bug=""):
    version = "0"
    while True:
        listed, version = api.call("GET", f"{PARENTS}&resourceVersion={version}"), ""
        with api.open("GET", f"{PARENTS}&watch=1&resourceVersion={listed['metadata']['resourceVersion']}") as watch:
            try:
                for parent in listed["items"]:
                    reconcile(api, parent, bug)
                for event in map(json.loads, watch):
                    if event["type"] in {"ADDED", "MODIFIED"}:
                        reconcile(api, event["object"], bug)
                    elif event["type"] == "DELETED" and bug == "no-finalizer":
                        for role in ("user", "admin"):
                            api.call("DELETE", f"secrets/{event['object']['metadata']['name']}-{role}", tolerate=404)
            except ConnectionError as error:
                sys.stderr.write(f"listing again after {error}\n")


def control_databases(api):
    custom = Api("apis/example.com/v1")
    for event in map(json.loads, custom.open("GET", "databases?watch=1")):
        database = event["object"]
        if event["type"] == "ADDED" and "status" not in database:
            name, uid = database["metadata"]["name"], database["metadata"]["uid"]
            owner = {"apiVersion": "example.com/v1", "kind": "Database", "name": name, "uid": uid}
            api.call("POST", "secrets", {"metadata": {"generateName": f"{name}-", "ownerReferences": [owner]}})
            database["status"] = {"conditions": [{"type": "Ready", "status": "True"}]}
            custom.call("PUT", f"databases/{name}", database)


def becomes_ready(api, name):
    for _ in range(15):
        if "data" in api.call("GET", f"configmaps/{name}"):
            return True
        time.sleep(0.2)
    return False


def play(api, *steps):
    for step in steps:
        if step.startswith("+"):
            api.call("POST", "configmaps", {"metadata": {"name": step[1:], "labels": {"explored": ""}}})
        elif step.startswith("-"):
            api.call("DELETE", f"configmaps/{step[1:]}")
        elif not becomes_ready(api, step[1:]) and step.startswith("!"):
            sys.exit("not ready")


if __name__ == "__main__":
    {"controller": control, "databases": control_databases, "scenario": play}[sys.argv[1]](Api(), *sys.argv[2:])
