- hosts: all
  gather_facts: false
  tasks:
    - name: copy the software
      when: inventory_hostname in rapid_hosts
      environment:
        TMPDIR: "{{ rapid_hosts[inventory_hostname].workspace }}"
      ansible.builtin.copy:
        src: "{{ rapid_hosts[inventory_hostname].file }}"
        dest: "{{ rapid_hosts[inventory_hostname].workspace }}/bundle.tar.gz"
        mode: "0600"
