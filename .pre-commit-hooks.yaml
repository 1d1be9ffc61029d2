- id: dra-lint
  name: dra lint
  description: Check the manifests for Dynamic Resource Allocation.
  language: python
  additional_dependencies: [".[cli]"]
  # The whole repository, because a change of one file can make another wrong.
  entry: dra lint .
  pass_filenames: false
  files: \.(ya?ml|json)$
