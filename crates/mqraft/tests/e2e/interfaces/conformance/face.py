"""Answers each line of stdin, a JSON request, by the Python package's own function for it."""

import json
import sys

from raft_over_mqtt import Prefix, RaftError
from raft_over_mqtt.sync import RaftClient

claims = {}


def pairs(entries):
    return {"pairs": [{"key": entry.key.decode(), "value": entry.value.decode()} for entry in entries]}


def result(one):
    return {"put": True} if one is None else pairs(one) if isinstance(one, list) else {"value": one}


def answer(client, request):
    match request:
        case {"op": "get", "key": key}:
            value = client.get(key)
            return {"value": value and value.decode()}
        case {"op": "list", "prefix": prefix}:
            return pairs(client.list(Prefix(prefix)))
        case {"op": "put", "key": key, "value": value}:
            return vars(client.put(key, value))
        case {"op": "delete", "key": key}:
            return vars(client.delete(key))
        case {"op": "cas", "key": key, "expected": expected, "value": value}:
            return vars(client.cas(key, expected, value))
        case {"op": "txn", **steps} if set(steps) <= {"if", "then", "else"}:
            conditions, then, otherwise = (steps.get(name, []) for name in ("if", "then", "else"))
            done = client.txn(conditions=conditions, then=then, otherwise=otherwise)
            return {"succeeded": done.succeeded, "results": [result(one) for one in done.results]}
        case {"op": "lock", "name": name, "owner": owner}:
            claims[name, owner] = client.try_lock(name, permits=request.get("permits"))
            return {"held": claims[name, owner] is not None}
        case {"op": "campaign", "name": name, "owner": owner}:
            claims[name, owner] = client.campaign(name, owner)
            return {"held": claims[name, owner].is_held}
        case {"op": "unlock" | "resign", "name": name, "owner": owner}:
            if claim := claims.pop((name, owner)):
                claim.release()
            return {"released": claim is not None}
        case {"op": "elected", "name": name}:
            winner = client.elected(name)
            return {"value": winner and winner[0].decode()}
        case {"op": "members"}:
            leader, members = client.members()
            return {"leader": leader, "members": [{"node": one.name, "voter": one.voter} for one in members]}
        case {"op": "transfer", "to": to}:
            return {"leader": client.transfer(to)}
        case {"op": "revoke", "lease": lease}:
            client.revoke(lease)
            return {}
    return client.request(request)


with RaftClient(broker=sys.argv[1], insecure=True) as client:
    for line in sys.stdin:
        try:
            print(json.dumps(answer(client, json.loads(line))), flush=True)
        except RaftError as error:
            print(json.dumps({"code": error.code, "message": str(error)}), flush=True)
