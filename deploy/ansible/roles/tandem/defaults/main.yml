---
# What a host becomes: a balancer where tandem_config is set, one with an agent
# where tandem_agent_config is. Both are the whole text of the file.
tandem_config: ""
tandem_agent_config: ""

# Whether to run 'tandem apply' with --force, as for undoing a change that somebody else has applied.
tandem_force: false

# Flags of 'tandem lb' that differ between balancers.
tandem_flags: ""

# The Debian package, a file on the control machine; 'go run ./deploy/release' makes it.
tandem_package: ""

# Where the keys are on the control machine. Who has lost them makes new ones by
# taking the folder away, and stops all balancers and agents before the next run.
# Each site needs keys of its own, so set this if several inventories share a folder.
tandem_keys: "{{ inventory_dir }}/keys"

# The program that makes them there.
tandem_keygen: tandem keygen
