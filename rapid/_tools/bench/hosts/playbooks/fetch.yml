- hosts: all
  gather_facts: false
  tasks:
    - name: fetch the logs
      when: inventory_hostname in rapid_hosts
      environment:
        TMPDIR: "{{ rapid_hosts[inventory_hostname].workspace }}"
      ansible.builtin.fetch:
        src: "{{ rapid_hosts[inventory_hostname].workspace }}/logs.tar.gz"
        dest: "{{ rapid_hosts[inventory_hostname].file }}"
        flat: true
