sets:
  fuse: {enabled: true}
  tun: {enabled: true}
