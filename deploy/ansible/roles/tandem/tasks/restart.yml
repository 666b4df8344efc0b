---
- name: Wait until the others can do without it
  ansible.builtin.command: tandem status --cluster --json
  register: tandem_cluster
  changed_when: false
  until: >-
    tandem_cluster.rc == 0
    and (tandem_own.reboot.safe != 'no' or tandem_own.reboot.apps_only | default(false))
  vars:
    # The apps on this host go on running, since only Tandem is restarted.
    tandem_own: >-
      {{ (tandem_cluster.stdout | from_json).nodes
      | selectattr('node', 'equalto', (tandem_cluster.stdout | from_json).node) | first }}
  retries: 30
  delay: 1

# This moves only the groups that it has, and it takes none back. The restart ends the maintenance.
- name: Hand over, if it serves
  ansible.builtin.command: tandem maint on
  changed_when: true
  when: inventory_hostname in groups['tandem_serving'] | default([])

- name: Restart it
  ansible.builtin.systemd:
    name: tandem
    state: restarted

- name: Wait until it would serve
  ansible.builtin.command: tandem status --json
  register: tandem_back
  changed_when: false
  until: >-
    tandem_back.rc == 0 and (tandem_back.stdout | from_json).groups
    | rejectattr('state', 'in', ['active', 'backup']) | list | length == 0
  retries: 30
  delay: 1
