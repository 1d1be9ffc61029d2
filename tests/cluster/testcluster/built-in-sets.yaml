# What tests install unless their own values say otherwise. The charts of all releases accept this form.
driver:
  profile: host
sets:
  fuse: {}
  tun: {}
  kvm: {}
  render: {}
