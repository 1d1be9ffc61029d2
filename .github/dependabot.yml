# Actions are pinned by commit; this proposes their updates.
version: 2
updates:
  - package-ecosystem: github-actions
    directories: [/, /.github/actions/*]
    schedule: {interval: monthly}
