"""Tracks an agent's available resources for the fake master."""

import json


def kind(resource):
    """Identifies a resource, ignoring its amount and allocation. `role: "*"` is equivalent to no role."""
    rest = {key: value for key, value in resource.items() if key not in ("scalar", "ranges", "allocation_info")}
    if rest.get("role") == "*":
        del rest["role"]
    return json.dumps(rest, sort_keys=True, default=bytes.hex)


class Pool:
    def __init__(self, resources=()):
        self.amounts = {}
        self.add(resources)

    def add(self, resources):
        for it in resources:
            if "scalar" in it:
                self.amounts[kind(it)] = self.amounts.get(kind(it), 0) + round(it["scalar"] * 1000)
            elif "ranges" in it:
                numbers = {n for r in it["ranges"].get("range", []) for n in range(r["begin"], r["end"] + 1)}
                self.amounts[kind(it)] = self.amounts.get(kind(it), set()) | numbers

    def take(self, resources):
        """Subtracts the resources, or reports the missing resource."""
        wanted = Pool(resources).amounts
        for key, amount in wanted.items():
            have = self.amounts.get(key, type(amount)())
            if not amount <= have:
                return "%s of %s, with %s left" % (amount, key, have)
        for key, amount in wanted.items():
            self.amounts[key] -= amount
        return None

    def list(self):
        resources = []
        for key, amount in self.amounts.items():
            if isinstance(amount, set):
                amount = {"ranges": {"range": [{"begin": n, "end": n} for n in sorted(amount)]}}
            else:
                amount = {"scalar": amount / 1000}
            if any(amount.values()):
                resources.append({**json.loads(key), **amount})
        return resources
