"""The tables of a results file, as the statements that lead from each format to the next."""

SCHEMA = """
pragma user_version = 1;

-- one call of `rapid bench run`
create table sessions (
    id integer primary key,
    begun real not null,            -- unix time in seconds, as all times of real processes
    command text not null,
    code text not null,             -- commit; with a digest of the changes where there were any
    dirty integer not null,
    cpu text not null,
    cores integer not null,
    memory integer not null,        -- bytes
    kernel text not null,
    python text not null,
    libraries text not null,        -- JSON: name to version
    settings text not null,         -- JSON: of rapid's members
    network text not null           -- own: lo carried only the run; shared: anything else here too
) strict;

-- one cluster of one system, or the reason why there was none
create table runs (
    id integer primary key,
    session integer not null references sessions,
    experiment text not null,
    system text not null,
    version text not null,
    nodes integer not null,
    number integer not null,        -- 1, 2, ... of the same experiment, system and size
    options text not null,          -- JSON: of the experiment
    begun real not null,
    ended real,
    outcome text not null,          -- ok, failed, missing, interrupted, spoiled; running: it was cut short
    problem text                    -- why, unless ok
) strict;

-- the processes of a run; a restarted member is another process of the same name
create table processes (
    id integer primary key,
    run integer not null references runs,
    name text not null,             -- the address
    role text not null,             -- founder, joiner, restarted, server, faulty (struck by a fault)
    started real not null,
    killed real                     -- when the benchmark ended it, if it did within the experiment
) strict;

-- all views, as the processes report them
create table views (
    process integer not null references processes,
    at real not null,               -- by the process's own clock; virtual seconds where simulated
    size integer not null
) strict;
create index views_of_process on views (process);

-- instants of an experiment, with cumulative counters
create table moments (
    id integer primary key,
    run integer not null references runs,
    name text not null,
    at real not null,
    bytes integer,                  -- carried by lo, IP headers included, each packet once
    packets integer,
    busy real,                      -- CPU seconds of the whole machine
    own real                        -- CPU seconds of the benchmark's own process
) strict;

-- resource usage of a process and its children at a moment
create table samples (
    moment integer not null references moments,
    process integer not null references processes,
    user real not null,             -- CPU seconds since its start
    system real not null,
    rss integer,                    -- bytes; null where memory was not measured
    pss integer
) strict;
create index samples_of_moment on samples (moment);
"""
"""Format 1. A new file is created in this format and then migrated, like an old one."""
_TO_FORMAT_2 = """
pragma user_version = 2;

-- early files of format 1 have the former name of an option, and lack the next table
update runs set options = replace(options, '"part"', '"fraction"');

-- members that were in one view of a process and not in its next, for peers that report members
create table if not exists removals (
    process integer not null references processes,
    at real not null,
    name text not null              -- the address
) strict;
create index if not exists removals_of_process on removals (process);

alter table processes add column host text /* the name in the inventory; null on a single machine */;

-- the hosts of a run on an inventory; all stored times are already corrected by the offset
create table hosts (
    run integer not null references runs,
    name text not null,
    address text not null,
    machine text not null,
    python text not null,
    "offset" real not null,         -- the host's clock minus the controller's, in seconds
    error real not null,            -- the bound of the offset's error
    late real not null              -- the longest delay of a joint release or fault on this host
) strict;
"""
_TO_FORMAT_3 = """
pragma user_version = 3;

alter table runs add column variant text not null default '' /* one of a script's cases, as the fault */;

-- the numbers of a run that a script has measured itself; such a run has no processes or moments
create table measurements (
    run integer not null references runs,
    name text not null,             -- the identifier of the quantity
    value real not null
) strict;
"""
_TO_FORMAT_4 = """
pragma user_version = 4;

-- The options of a run may have slow and members_per_process, which are 1 if absent, and kill instead of
-- fraction. Each member of a shared process has a row in processes, and an equal part of the samples.
alter table processes add column inside integer references processes /* the first member of its process */;
"""
_TO_FORMAT_5 = """
pragma user_version = 5;

-- A command with --against has a session for each version. The options of a run may have spread, and its
-- variant may be the label of its changes.
alter table sessions add column sources text not null default '' /* digest of the package at the start */;
alter table sessions add column environment text not null default '{}' /* JSON: variables that tune */;
alter table sessions add column step_limit real /* seconds of --limit; null if not given or not recorded */;
alter table sessions add column side text not null default '' /* with --against: before or after */;
alter table sessions add column other_code text not null default '' /* the code of the other side */;
alter table runs add column changes text not null default '{}' /* JSON: the settings that --vary gave */;
alter table runs add column settings text /* JSON: as the members reported them; null if they did not */;
alter table runs add column sources text /* digest of the package that the members reported */;
"""
_TO_FORMAT_6 = """
pragma user_version = 6;

-- On other systems than Linux, samples have no pss, and moments have no bytes or packets.
alter table sessions add column platform text not null default 'Linux' /* kernel is its version */;
alter table runs add column seed integer /* of the random choices; null: its number */;
"""
MIGRATIONS = (_TO_FORMAT_2, _TO_FORMAT_3, _TO_FORMAT_4, _TO_FORMAT_5, _TO_FORMAT_6)
FORMAT = 1 + len(MIGRATIONS)
