"""A list works wherever the types of the API accept one."""

from dra_driver import api, testing


class Lists:
    DRIVER_NAME = "lists.example.com"
    SUMMARY = "cards"
    OPTIONS = ()
    sequence = list

    def __init__(self, context):
        self.context = context

    def pools(self):
        many = self.sequence
        counters = {"memory": api.Counter.of("1Gi")}
        requirement = api.NodeSelectorRequirement("zone", "In", many(["a"]))
        selector = api.NodeSelector(many([api.NodeSelectorTerm(many([requirement]))]))
        policy = api.RequestPolicy(api.Quantity(1), many([api.Quantity(1)]))
        device = api.Device(
            "card",
            {"links": many([1, 2])},
            {"slots": api.Capacity(api.Quantity(4), policy)},
            many([api.CounterConsumption("set", counters, many(["group"]))]),
            taints=many([api.DeviceTaint("a/b", "None")]),
            binding_conditions=many(["Up"]),
            binding_failure_conditions=many(["Down"]),
            allow_multiple_allocations=True,
        )
        counter_sets = many([api.CounterSet("set", counters)])
        skipped = many(["NodeUnprepareResources"])
        return [api.Pool("node-1", many([device]), counter_sets, selector, None, skipped)]

    def prepare(self, _claim, _results):
        many = self.sequence
        edits = api.ContainerEdits(
            device_nodes=many([api.DeviceNode("/dev/a", "c", 1, 3)]),
            mounts=many([api.Mount("/a", "/a", many(["rw"]))]),
            hooks=many([api.Hook("poststop", "/hook", many(["hook"]))]),
            additional_gids=many([44]),
            cdi_devices=many(["a.com/b=c"]),
        )
        network = api.NetworkData("net1", many(["10.0.0.1/24"]))
        return [api.PreparedDevice(edits, network=network, metadata={"links": many([1, 2])})]

    def unprepare(self, claim):
        pass


class Tuples(Lists):
    sequence = tuple


def test_lists_give_what_tuples_give(tmp_path):
    with_lists = testing.Node(Lists, tmp_path)
    with_tuples = testing.Node(Tuples, tmp_path)
    assert with_lists.pools() == with_tuples.pools()
    claim = with_lists.claim("card")
    assert with_lists.prepare(claim) == with_tuples.prepare(claim)
