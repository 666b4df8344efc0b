// Package delivery tests what users receive: the released binaries, their packages, and the steps in the
// documents, word for word. The documents are the README, the installation and migration guides, the Docker lab,
// Ansible's role, and the lab of virtual machines.
//
// A bare system is made by mmdebstrap once for all tests. It has Debian's minimum and little else. A second layer adds
// what some documents expect, such as keepalived. Both are kept for a week in ~/.cache/tandem-delivery.
//
// Each machine has its own disk on these layers, and systemd-nspawn boots it with its own systemd. So units, maintainer
// scripts and provisioning scripts run as on a real machine.
// Everything is in memory, in mount and process namespaces of the test, and ends with it. Each machine has its own
// network namespace; a bridge in another namespace connects them. Docker Engine is this machine's.
//
// These tests keep both processors busy for minutes, which would disturb the measurements of other packages' tests. So
// go test ./... skips them. They run only on request, as root, with what .ci/run installs:
//
//	TANDEM_TEST_SYSTEMS=1 go test -timeout 25m ./internal/test/delivery
//
// After the common systems and the release are made, the demo and the Docker lab run alone, because they count what a
// client loses within a second. Then the others run, four at a time, since they wait for machines half of the time.
// With -v they print each command and its duration.
//
// TestOnVirtualMachines runs the Vagrantfile with the real Vagrant, and a libvirt of its own in namespaces without a way
// out. It is not part of .ci/run, since without KVM its machines are emulated; docs/reference/known-limits.md says what it tries.
//
//	TANDEM_TEST_MACHINES=1 go test -timeout 90m -v -run VirtualMachines ./internal/test/delivery
package delivery
