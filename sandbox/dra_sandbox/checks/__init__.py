"""The conformance checks, which ``dra conformance`` and the pytest class ``Conformance`` share.

A check stands in for scheduler and kubelet: it allocates claims in a sandbox's API server, and
calls the driver's socket. It judges by the answers, the API objects and the files of the node. It
reads no log, and knows no file of dragoman's framework.

``suite`` lists the checks and runs them. ``trial`` is the driver under test, ``claims`` allocates
its devices, ``slices`` reads what it publishes, and ``traces`` what it does to the node.
``namespace`` gives it the paths of a real node, and ``prepared`` reads its answers.
"""
