"""One member as a state machine without I/O: messages and times go in, messages and events come out.

This package joins ``overlay``, ``detection`` and ``consensus`` into the protocol of Suresh et al., *Stable
and Consistent Membership at Scale with Rapid* (USENIX ATC 2018). Section numbers refer to that paper.

A driver, which is the runtime or the simulator, owns one ``Node``. It calls ``Node.receive`` for each message
and ``Node.wake`` at each deadline, and then takes the messages and events from ``Node.drain``.

From a missed probe to the next view
------------------------------------

Monitoring (section 4.1):

1. ``Configuration.subjects`` says whom this member observes: one neighbour on each of the K rings.
2. ``Monitor.wake`` probes these subjects. When one has missed enough probes, it returns a ``Faulty`` step,
   unless ``Delays.blames`` finds the network at fault.
3. ``Membership.follow`` passes that step to ``Epoch.alert``, which makes an *alert*. After a short wait for
   further alerts, ``Epoch.wake`` counts the alert here and gossips it to the others.
4. At every other member the alert passes ``Node.receive``, ``steps/member.py`` and ``Membership.on_gossip``,
   and arrives at ``Epoch.receive``.

Cut detection (section 4.2):

5. ``CutDetector.add`` counts the rings on which each subject is reported, and ``classify`` compares that
   count with the watermarks L and H.
6. When some subjects have reached H and none is between L and H, ``CutDetector.propose_step`` returns them as
   one *cut*. ``Proposer.choose`` decides whether to propose that cut now.

Consensus (section 4.3):

7. ``Agreement.propose`` calls ``Instance.propose``, which casts this member's vote in the fast round. In a
   large cluster it abstains if too many voters have failed for that round.
8. ``Instance.add_vote`` decides the cut when more than three quarters of the voters have voted for it.
   Otherwise ``Agreement.wake`` calls ``Instance.coordinate``, which starts a round of classic Paxos.
9. ``transitions.settle`` applies the decided cut, and ``transitions.install`` starts a new ``Epoch`` for the
   resulting configuration. The runtime publishes that configuration as the next view.

From a planned change to the next view
--------------------------------------

Joins, leaves and updates of metadata are *planned* changes. If all members vote, these changes skip the
gossip, and use a tree whose *root* is the first voter. Only the root counts all alerts and votes.

1. The member that leaves or updates calls ``Epoch.alert`` about itself. For a join, the observers do.
2. ``Convergecast.wake`` forwards the alert towards the root.
3. At the root, ``Proposer.choose`` picks the cut, and ``Branch.pass_on`` sends that proposal down the tree.
4. Each member votes for the proposal. ``Branch.add`` holds the votes until the member's children have
   answered, and ``Branch.wake`` sends them to its parent in one message.
5. The root's ``Instance.add_vote`` decides the cut. ``Membership.announce`` sends the decision down the tree,
   and each member calls ``transitions.install``.

If the tree stalls, the members fall back to gossip, and each counts the votes itself. Above
``full_mesh_limit`` members, reports of failures also go to the root first (``epoch/convergecast.py``). A
cluster with non-voters has no tree: its voters gossip every change, and tell the others the decision.

The states of a node
--------------------

- ``New``: it has not started.
- ``Joining``: it asks its seeds for admission, or founds a cluster.
- ``Membership``: it is a member. The paths above run only in this state.
- ``Rejoining``: it was evicted, and joins again when its links work.
- ``Departing``: its leave is decided, and it waits until another member knows the decision.
- ``Closed``: it has left or given up.

``steps/`` says how each state handles each message. Only ``transitions.py`` changes the state.

Where the data is
-----------------

- ``Context`` holds what every part needs: the node's ``Identity``, settings, configuration and outbox.
- ``Parts`` holds the state, and the components that outlive it, such as the ``Monitor``. Steps and
  transitions receive the ``Parts``. A component gets only the ``Context`` and the components that it uses.
- ``Epoch`` holds the alerts, votes and timers of one configuration, and is replaced with it.

The other folders
-----------------

``join/`` is the joiner's side of a join, and ``admission/`` the members' side. ``epoch/audience.py`` and
``epoch/sweep.py`` let a few voters decide for a large cluster (section 5). Four folders go beyond the paper.
``lease/`` and ``lease_roles/`` grant the leases for exclusive work, ``clearance/`` withholds them while a
second cluster may work, and ``recovery/`` handles lost quorums and merges clusters.

``Context`` holds parts of ``lease/`` and ``clearance/``, and all other folders use it. A contract in
``pyproject.toml`` has the whole order.

``rapid/_member/runtime/__init__.py`` continues this tour, from the driver to the application's callback.
"""
