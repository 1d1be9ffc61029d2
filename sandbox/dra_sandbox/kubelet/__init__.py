"""The kubelets of the sandbox, which call real DRA drivers but only simulate containers.

Drivers register, prepare claims and write CDI files as on a real node. Containers do not run; the
log of a container lists the changes that its CDI devices would make.
"""
