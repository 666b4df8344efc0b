---
- name: Bring the keys
  ansible.builtin.copy:
    src: "{{ tandem_keys }}/{{ item }}"
    dest: /etc/tandem/{{ item }}
    owner: root
    group: root
    mode: "0600"
  loop: [gossip.key, balancer.key]
  no_log: true
  diff: false
  notify: Reload the balancer

- name: Write its flags
  ansible.builtin.copy:
    content: |
      TANDEM_FLAGS="{{ tandem_flags }}"
    dest: /etc/default/tandem
    mode: "0644"
  notify: Restart the balancer

- name: Ask whether all balancers take part in 'tandem apply'
  ansible.builtin.command: tandem status --cluster --json
  register: tandem_all
  changed_when: false
  failed_when: false # it does not run yet
  check_mode: false
  when: tandem_config is search('(?m)^\s*apply\s*=\s*true')

# The first host changes all of them, or none. The others then find nothing to do.
- name: Apply its configuration to all balancers
  ansible.builtin.command:
    cmd: >-
      tandem apply --json {{ '--dry-run' if ansible_check_mode else '' }}
      {{ '--force' if tandem_force | bool else '' }} /dev/stdin
    stdin: "{{ tandem_config }}"
    stdin_add_newline: false
  register: tandem_applied
  changed_when: tandem_applied.rc == 0 and (tandem_applied.stdout | from_json).changed
  check_mode: false
  when:
    - tandem_all.rc | default(1) == 0
    - >-
      (tandem_all.stdout | from_json).nodes | selectattr('status.config', 'defined')
      | rejectattr('status.config.applied', 'defined') | list | length == 0

- name: Write its configuration, if it is good
  ansible.builtin.copy:
    content: "{{ tandem_config }}"
    dest: /etc/tandem/tandem.toml
    mode: "0644"
    validate: tandem check %s
  when: tandem_applied is skipped
  notify: Reload the balancer

- name: Have it run
  ansible.builtin.systemd:
    name: tandem
    enabled: true
    state: started
