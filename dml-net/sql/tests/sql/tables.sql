-- The tables of queries.sql, in DuckDB's dialect. They have missing values, ties, outliers, non-ASCII text, numbers
-- stored as text, and dates at the ends of months and years.

create table customers (
    id bigint, name text, email text, city text, zip text, joined date, born date, seen timestamp,
    age bigint, score double, active boolean, note text
);
insert into customers values
    (1, 'Ana Évora', 'ana@x.org', 'Évora', '007', '2025-01-31', '1968-02-29', '2026-03-01 00:00:00', 58, 7.5, true, '12'),
    (2, 'BOB', 'Bob@X.org', 'évora', '7', '2024-02-29', '1969-12-31', '2026-02-28 23:59:59.999', 56, -2.5, false, 'n/a'),
    (3, ' cy ', 'cy@mail.y.com', 'Gießen', '10', '2025-12-29', null, '2026-01-01 09:30:00', null, 0, null, ''),
    (4, 'O''Neil', null, 'İzmir', '9', '2026-01-01', '2000-03-01', null, 25, null, true, null),
    (5, '李雷', 'no address', null, null, '2021-01-03', '1990-01-03', '2026-03-01 10:00:00', 36, 1234.565, true, '3 kg'),
    (6, 'ΟΔΟΣ', 'a_b%c@z.io', 'Berlin', '10115', '2026-03-01', '1955-07-15', '2026-03-01 10:00:00.250', 70, 0.1, false, '1,5'),
    (7, 'dee', 'dee+1@x.org', 'berlin', '10115', '2025-03-31', '2004-02-29', '2025-12-31 23:00:00', 0, 2.75, true, 'true'),
    (8, '', '@', 'Berlin', '02134', '2025-10-05', null, '2026-02-01 00:00:00', -7, 99.99, false, '31/01/2026');

-- Customer 8 has no orders, and there is no customer 0.
create table orders as select
    i as id,
    case when i % 29 > 0 then i * 5 % 8 end as customer,
    date '2025-12-20' + cast(i * 7 % 75 as integer) as day,
    timestamp '2025-12-20' + to_minutes(i * 37 % 121 * 870) as placed,
    case when i % 5 > 0 then date '2025-12-20' + cast(i * 7 % 75 + i % 13 as integer) end as shipped,
    case when i = 3 then 1e9 when i % 11 > 0 then i * 53 % 97 / 4 - 3 end as amount,
    i * 31 % 127 / 8 as price,
    i * i % 7 as items,
    ['paid', 'paid', 'PAID', 'open', null, 'paid', 'refunded'][i % 7 + 1] as status,
    case when i % 10 > 0 then i % 3 = 0 end as gift,
    9007199254740992 + i as serial
from range(1, 121) as numbers(i);

create table tickets (customer bigint, opened date, cost double);
