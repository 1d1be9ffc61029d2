name: Let Chromium start its sandbox
description: >-
  Without root, the tests run Chromium in its sandbox, which needs user namespaces. Ubuntu grants those only to programs
  with an AppArmor profile, and the runner's Chromium has none.
runs:
  using: composite
  steps:
    - shell: bash
      run: |
        program=$(readlink -f "$(command -v chromium)")
        sudo tee /etc/apparmor.d/runner-chromium <<EOF
        abi <abi/4.0>,
        profile runner-chromium "$program" flags=(unconfined) {
          userns,
        }
        EOF
        sudo apparmor_parser --replace /etc/apparmor.d/runner-chromium
