# The gate and the shards for each change, and the rest of the release check once a week. See CONTRIBUTING.md.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * 0"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  plan:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      parts: ${{ steps.list.outputs.parts }}
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-python@v5
        with:
          python-version-file: .python-version
      - name: List the jobs
        id: list
        env:
          RELEASE_PARTS: >-
            ${{ (github.event_name == 'push' || github.event_name == 'pull_request') && '[]'
            || '["wheel", "git", "artifacts", "endurance", "vm", "windows", "nightly"]' }}
        run: |
          shards=$(python3 scripts/budget.py)
          parts=$(jq -cn --argjson shards "$shards" --argjson release "$RELEASE_PARTS" \
            '["gate"] + ($shards | map("shard-\(.)")) + $release')
          echo "parts=$parts" >> "$GITHUB_OUTPUT"

  check:
    name: ${{ matrix.part }}
    needs: plan
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON(needs.plan.outputs.parts) }}
    container:
      image: debian:12  # its Python 3.11 runs users' programs and earlier releases in the tests
      # Tests mount file systems and start systemd in namespaces. `--init` reaps the processes that they orphan.
      options: --privileged --init
    steps:
      - name: Install Debian's Python and Git
        run: |
          apt-get update
          apt-get install -y --no-install-recommends ca-certificates git make npm python3 python3-venv
          git config --system --add safe.directory '*'
      - name: Install the emulator
        if: matrix.part == 'vm'
        run: apt-get install -y mmdebstrap qemu-system-x86 qemu-system-arm qemu-utils cpio openssh-client rsync binutils binutils-aarch64-linux-gnu
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0  # upgrade tests install released commits
          persist-credentials: false
      - name: Install the Python of .python-version for all users
        env:
          UV_PYTHON_BIN_DIR: /usr/local/bin
        run: |
          python3 -m venv /opt/uv
          /opt/uv/bin/pip install -c constraints.txt uv
          /opt/uv/bin/uv python install --install-dir /opt/python "$(cat .python-version)"
      - name: Install the tools that test the artifacts
        if: matrix.part == 'artifacts'
        run: |
          awk '/^[a-z]/ { sub(/[| ].*/, ""); print }' tests/debian-packages.txt |
            xargs apt-get install -y --no-install-recommends binutils mmdebstrap
      - name: Run the check
        env:
          PARTS: ${{ matrix.part }}
          SMALL: ${{ matrix.part == 'nightly' && '1' || '' }}  # the full size exceeds the time limit of a job
        run: |
          case $PARTS in
            gate) .ci/run ;;
            shard-*) ./test --shard "${PARTS#shard-}" ;;
            *) env -u CI make release-check ;;  # these parts have no list of permitted skips
          esac
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: logs-${{ matrix.part }}
          path: |
            build/tests
            build/endurance

  portable:
    name: ${{ matrix.system }}
    runs-on: ${{ matrix.system }}
    timeout-minutes: 30
    strategy:
      fail-fast: false
      matrix:
        system: [windows-2022, macos-26]
    defaults:
      run:
        shell: bash
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-python@v5
        with:
          python-version-file: .python-version
      - run: python -m pip install -c constraints.txt ".[modbus,query]" pytest pytest-timeout
      - name: Run the contracts of the seam and the boot process
        run: python -m pytest --noconftest tests/contracts/native
      - name: Run the example
        working-directory: examples/station
        run: |
          hw test
          hw up . --wait
          hw run report
          hw backup "$RUNNER_TEMP/backup"
          hw down
