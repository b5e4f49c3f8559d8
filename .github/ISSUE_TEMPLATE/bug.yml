name: Bug report
description: The library or a command does not do what the documentation says, or a page is wrong.
labels: [bug]
body:
  - type: textarea
    id: happened
    attributes:
      label: What happened, and what did you expect?
    validations:
      required: true
  - type: textarea
    id: reproduction
    attributes:
      label: How can we reproduce it?
      description: A short program, or the commands. For a bug in the protocol, a seed of `rapid simulate` is best.
    validations:
      required: true
  - type: textarea
    id: log
    attributes:
      label: Log
      description: Messages of the logger `rapid` from that time, if possible from several members. Remove secrets.
      render: text
  - type: input
    id: versions
    attributes:
      label: Versions
      description: The output of `rapid --version` and `python --version`, and the versions of grpcio and protobuf.
      placeholder: rapid 0.15.0, Python 3.15.1, grpcio 1.86.1, protobuf 7.37.1
    validations:
      required: true
  - type: input
    id: system
    attributes:
      label: Where does it run?
      description: Operating system, container or orchestrator, number of members.
