# Reports how Ansible would log in to each host, without connecting.
- hosts: localhost
  gather_facts: false
  tasks:
    - name: count the hosts
      ansible.builtin.fail:
        msg: "{{ too_many }}"
      when: groups.all | length > max_hosts

- hosts: all
  gather_facts: false
  vars:
    rapid_ssh_options: [host, port, remote_user, private_key_file, ssh_executable, ssh_args, ssh_common_args,
                        ssh_extra_args, host_key_checking]
  tasks:
    # the config lookup leaves templates in these variables, and a fact takes precedence over the inventory
    - name: expand the templates
      ansible.builtin.set_fact: {"{{ item }}": "{{ lookup('ansible.builtin.vars', item) }}"}
      loop: "{{ query('ansible.builtin.varnames', '^ansible_(ssh_)?host_key_checking$',
        '^ansible_ssh_(host|port|user|private_key_file|executable|(common_|extra_)?args)$') }}"

    - name: resolve the connection
      ansible.builtin.debug:
        msg:
          options: "{{ dict(rapid_ssh_options | zip(
            query('ansible.builtin.config', *rapid_ssh_options, plugin_type='connection', plugin_name='ssh'))) }}"
          connection: "{{ hostvars[inventory_hostname].ansible_connection | default('ssh') }}"
          has_password: "{{ ansible_password is defined or ansible_ssh_pass is defined }}"
          become: "{{ ansible_become | default(false) | bool }}"
          python: "{{ ansible_python_interpreter | default('auto') }}"
          address: "{{ rapid_address | default('') }}"
          directory: "{{ rapid_directory | default('/var/tmp') }}"
          own_variables: "{{ query('ansible.builtin.varnames', '^rapid_') }}"
          position: "{{ ansible_play_hosts_all.index(inventory_hostname) }}"
