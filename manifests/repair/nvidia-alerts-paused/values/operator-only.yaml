# For a first installation of dragoman's chart, with any recipe for NVIDIA: repairs do not need our driver. In an upgrade, this
# file removes an installed driver, whose pods then stay Terminating.
driver:
  enabled: false
