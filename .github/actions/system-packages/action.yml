name: system packages
description: Installs kcat, BusyBox, ShellCheck and a Kerberos KDC. tools/setup installs them only as root, and their tests are skipped without them.
runs:
  using: composite
  steps:
    - shell: bash
      run: |
        sudo apt-get -q update
        sudo DEBIAN_FRONTEND=noninteractive apt-get -qy --no-install-recommends install \
          busybox kcat krb5-kdc krb5-admin-server krb5-user libkrb5-dev shellcheck
