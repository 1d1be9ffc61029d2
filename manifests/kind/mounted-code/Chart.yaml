apiVersion: v2
name: mounted-code
description: >-
  Installs nothing. It renders the values with which own-driver.sh mounts a driver's code. A file of values could only
  replace the volumes of the project's values.yaml; a template can add to them.
version: 0.0.0
