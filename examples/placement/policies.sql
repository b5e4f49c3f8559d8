-- Placement policies to copy. Each works alone, or together with any of the others.
-- docs/reference/placement.md describes the language.

-- The policies use these tables.
CREATE TABLE members (member TEXT PRIMARY KEY, capacity INTEGER, zone TEXT, draining TEXT);
CREATE TABLE shards (
    shard TEXT PRIMARY KEY, load INTEGER, tenant TEXT, role TEXT, pinned TEXT,
    controllable__member TEXT REFERENCES members (member)
);

-- No member exceeds its capacity.
CREATE CONSTRAINT capacity AS
SELECT * FROM shards JOIN members ON shards.controllable__member = members.member
GROUP BY members.member
CHECK sum(shards.load) <= members.capacity;

-- Draining members get no shards.
CREATE CONSTRAINT draining AS
SELECT * FROM shards
CHECK controllable__member NOT IN (SELECT member FROM members WHERE draining = 'yes');

-- A tenant's shards are in different zones.
CREATE CONSTRAINT zones AS
SELECT * FROM shards JOIN members ON shards.controllable__member = members.member
GROUP BY shards.tenant
CHECK all_different(members.zone);

-- A tenant's shards are spread evenly.
CREATE CONSTRAINT tenants AS
SELECT * FROM shards
GROUP BY shards.tenant, shards.controllable__member
CHECK count(*) < 1.0 + (SELECT 1.0 * count(*) FROM shards AS own WHERE own.tenant = shards.tenant)
    / (SELECT count(*) FROM members);

-- Pinned shards stay on their member while it exists.
CREATE CONSTRAINT pinned AS
SELECT * FROM shards
WHERE pinned IN (SELECT member FROM members)
CHECK controllable__member = pinned;

-- As few shards as possible move. Make this the first objective, because it also makes large plans much
-- quicker to find.
CREATE CONSTRAINT fewest_moves AS
SELECT * FROM shards
WHERE controllable__member = previous(controllable__member)
MAXIMIZE count(*);

-- The busiest member has the least possible load.
CREATE CONSTRAINT usage AS
SELECT members.member, sum(shards.load) AS load
FROM shards JOIN members ON shards.controllable__member = members.member
GROUP BY members.member;
CREATE CONSTRAINT balance AS
SELECT * FROM usage
MAXIMIZE -max(load);

-- The member with the fewest shards gets as many as possible. This needs a LEFT JOIN, because an inner join
-- would omit members that have no shards.
CREATE CONSTRAINT counts AS
SELECT members.member, count(shards.shard) AS number
FROM members LEFT JOIN shards ON shards.controllable__member = members.member
GROUP BY members.member;
CREATE CONSTRAINT none_idle AS
SELECT * FROM counts
MAXIMIZE min(number);

-- Shards with the role leader are spread over the members.
CREATE CONSTRAINT leaders AS
SELECT shards.controllable__member AS member, count(*) AS number
FROM shards WHERE role = 'leader'
GROUP BY shards.controllable__member;
CREATE CONSTRAINT leaders_spread AS
SELECT * FROM leaders
MAXIMIZE -max(number);
