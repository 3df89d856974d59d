-- Feature queries over tables.sql, one on each line. `-- expect:` states what the queries below it must do:
--
--   agreement   SQLite gives DuckDB's result, without a warning.
--   no surprise SQLite gives DuckDB's result, refuses the query, or warns.
--   objection   DuckDB refuses the query, and SQLite refuses it or warns.
--
-- `-- duckdb:` gives DuckDB's spelling of the query above it. The order of rows counts if a query ends in ORDER BY.

-- expect: agreement

-- Projections, joins and groups
select * from customers;
select * from orders order by placed desc limit 5;
select * from tickets;
select id, items / 4 as x, price / nullif(items, 0) as y from orders;
select id, age % 7 as x, -age as y, abs(score) as z from customers;
select id, serial + 1 as x from orders;
select id, case when age < 30 then 'young' when age < 60 then 'middle' else 'other' end as x from customers;
select id, coalesce(score, 0) as x, score is null as y, not active as z from customers;
select id, age between 25 and 56 as x, city in ('Berlin', 'Évora') as y from customers;
select id, city is distinct from 'Berlin' as x from customers;
select id, cast(active as integer) as x, cast(age as double) as y, cast(age as text) as z from customers;
select status, count(*) as n, count(amount) as m, sum(amount) as x, avg(items) as y from orders group by status;
select customer, min(day) as x, max(placed) as y, count(distinct status) as z from orders group by 1;
select customer, sum(amount) filter (where status = 'paid') as x from orders group by customer having count(*) > 4;
select customer, sum(case when gift then 1 else 0 end) / count(*) as x from orders group by customer;
select c.id, count(o.id) as n, coalesce(sum(amount), 0) as x from customers c left join orders o on customer = c.id group by c.id;
select c.id, o.id as x from customers c full join orders o on customer = c.id;
select id, count(customer) as n, max(opened) as x from customers left join tickets on customer = id group by id;
select c.id, count(*) as n from customers c join orders on customer = c.id and placed < seen group by c.id;
select distinct status, gift from orders;
select id from customers except select customer from orders;
select joined as x from customers union all select placed from orders;
select id, score from customers order by score nulls last;
select customer, string_agg(status, ',' order by id) as x from orders group by customer;
with recursive n(i) as (select 0 union all select i + 1 from n where i < 5) select i, count(id) as x from n left join orders on items = i group by i;

-- Numbers
select id, ln(price + 1) as x, sqrt(price) as y, pow(price, 2) as z, log(price + 1) as w from orders;
select id, floor(score) as x, ceil(score) as y, sign(score) as z, cbrt(score) as w from customers;
select id, round(score) as x, round(score, 1) as y, round(score, 2) as z from customers;
select id, round(score / 100) * 100 as x, round(age / 10) * 10 as y from customers;
-- duckdb: select id, round(score, -2) as x, round(age, -1) as y from customers;
select id, round(price + 0.05, 2) as x from orders;
select id, mod(score, 2) as x, mod(age, 3) as y from customers;
select id, greatest(age, score) as x, least(age, score, 10) as y from customers;
select id, least(greatest(amount, 0), 10) as x from orders;
select id, greatest(serial, 9007199254740996) as x from orders;
select id, greatest(day, shipped) as x, least(day, placed) as y from orders;
select id, greatest(name, city) as x from customers;
select id, sin(2 * pi() * hour(placed) / 24) as x from orders;

-- Aggregates
select customer, median(amount) as x, median(items) as y from orders group by customer;
select customer, median(day) as x, median(placed) as y from orders group by customer;
select median(city) as x, median(distinct zip) as y from customers;
select status, quantile_cont(price, 0.9) as x, quantile_cont(items, 0) as y, quantile_cont(amount, 1) as z from orders group by status;
select status, quantile_disc(price, 0.25) as x, quantile(items, 0.5) as y, quantile_disc(day, 0) as z from orders group by status;
select quantile_disc(id, 0.07) as x, quantile_disc(id, 0.55) as y, quantile_disc(serial, 0.03) as z from orders where id <= 100;
select mode(status) as x, mode(gift) as y from orders;
select customer, mad(amount) as x, entropy(status) as y from orders group by customer;
select customer, stddev(amount) as x, stddev_pop(price) as y, variance(items) as z, var_pop(items) as w from orders group by customer;
select city, stddev_samp(age) as x, var_samp(score) as y, var_pop(age) as z from customers group by city;
select customer, skewness(price) as x, kurtosis(price) as y from orders group by customer;
select customer, corr(amount, price) as x, covar_pop(price, items) as y, covar_samp(amount, id) as z from orders group by customer;
select customer, regr_slope(price, id) as x, regr_intercept(price, id) as y, regr_r2(price, id) as z from orders group by customer;
select items, corr(price, items) as x, regr_r2(items, price) as y from orders group by items;
select customer, arg_max(status, placed) as x, arg_min(amount, placed) as y from orders group by customer;
select customer, max_by(day, price) as x, min_by(gift, serial) as y from orders group by customer;
select customer, first(status order by placed) as x, last(shipped order by placed) as y from orders group by customer;
select customer, any_value(status order by id) as x from orders group by customer;
select customer, count_if(gift) as x, countif(amount > 10) as y from orders group by customer;
select city, bool_and(active) as x, bool_or(age > 50) as y from customers group by city;
select customer, product(1 + price / 100) as x from orders group by customer;
select median(price) filter (where gift) as x, stddev(distinct items) as y from orders;
select median(cost) as x, mode(opened) as y, count_if(cost > 0) as z, arg_max(cost, opened) as v, entropy(cost) as w from tickets;

-- Windows
select id, row_number() over (partition by customer order by placed desc) as x from orders;
select id, rank() over w as x, dense_rank() over w as y, percent_rank() over w as z, cume_dist() over w as v from orders window w as (order by items);
select id, ntile(7) over (order by price) as x from orders;
select id, lag(day) over w as x, lead(amount, 2, 0) over w as y, first_value(gift) over w as z from orders window w as (partition by customer order by id);
select id, sum(price) over (partition by customer order by day) as x from orders;
select id, price / sum(price) over (partition by status) as x from orders;
select id, avg(amount) over (order by id rows between 3 preceding and 1 preceding) as x from orders;
select id, sum(price) over (order by epoch(day) range between 604800 preceding and current row) as x from orders;
select id, (price - avg(price) over ()) / stddev(price) over () as x from orders;
select id, stddev(amount) over (order by id rows 3 preceding) as x from orders;
select id, var_pop(price) over (order by id rows between 2 following and 5 following) as x from orders;
select id, variance(price) over (partition by customer order by id range between 20 preceding and 9 preceding) as x from orders;
select id, median(amount) over (order by id rows between 4 preceding and 1 preceding) as x from orders;
select id, coalesce(amount, median(amount) over (partition by status)) as x from orders;
select id, quantile_cont(price, 0.75) over (order by placed) as x from orders;
select id, median(price) over (order by items groups 1 preceding) as x from orders;
select id, median(price) over (partition by customer order by id rows between unbounded preceding and unbounded following exclude current row) as x from orders;
select id, mode(status) over (order by id rows between 10 preceding and 10 following) as x from orders;
select id, corr(price, id) over w as x, regr_slope(price, id) over w as y from orders window w as (order by id rows 6 preceding);
select id, skewness(price) over w as x, kurtosis(price) over w as y from orders window w as (order by id rows between 5 preceding and 5 following);
select id, arg_max(status, price) over (order by id rows 4 preceding) as x from orders;
select id, arg_max(amount, id) over (partition by customer order by id) as x from orders;
select id, count_if(gift) over w as x, bool_or(gift) over w as y, bool_and(gift) over w as z from orders window w as (order by id rows 1 preceding);
select id, product(items) over (order by id rows 2 preceding) as x from orders;
select id, first(status) over w as x, last(amount) over w as y from orders window w as (order by id rows between 2 preceding and 1 following);
select id, stddev(price) filter (where gift) over (order by id rows 9 preceding) as x from orders;
select id, date_diff('hour', lag(placed) over (partition by customer order by placed), placed) as x from orders;

-- Dates
select id, year(born) as x, quarter(born) as y, month(born) as z, day(born) as v, decade(born) as w from customers;
select id, week(joined) as x, isoyear(joined) as y, yearweek(joined) as z, dayofyear(joined) as w from customers;
select id, dayofweek(day) as x, isodow(day) as y, weekday(day) in (0, 6) as z from orders;
select id, hour(seen) as x, minute(seen) as y, second(seen) as z, millisecond(seen) as v, hour(joined) as w from customers;
select id, epoch(born) as x, epoch_ms(seen) as y, epoch(seen) - epoch(joined) as z from customers;
select id, date_part('dow', seen) as x, date_part('YEAR', born) as y, datepart('doy', joined) as z, date_part('epoch', seen) as w from customers;
select id, dayname(born) as x, monthname(seen) as y, last_day(joined) as z from customers;
select id, date_trunc('year', born) as x, date_trunc('quarter', born) as y, date_trunc('week', born) as z from customers;
select id, date_trunc('day', seen) as x, date_trunc('hour', seen) as y, datetrunc('second', seen) as z from customers;
select date_trunc('week', placed) as x, sum(price) as y from orders group by 1;
select customer, count(distinct date_trunc('month', day)) as x from orders group by customer;
select id, date_diff('day', joined, seen) as x, date_diff('days', seen, born) as y from customers;
select id, date_diff('month', joined, seen) as x, date_diff('quarter', joined, seen) as y, datediff('year', born, joined) as z from customers;
select id, date_diff('week', day, shipped) as x, date_diff('week', placed, day) as y, date_diff('minute', day, placed) as z from orders;
select id, date_sub('year', born, seen) as x, date_sub('month', seen, joined) as y, datesub('day', joined, seen) as z from customers;
select id, date_sub('month', day, placed) as x, date_sub('week', day, placed) as y from orders;
select customer, date_diff('day', max(day), '2026-04-01') as x from orders group by customer;
select id, make_date(year(born), month(born), 1) as x from customers;
select id, to_timestamp(id * 100000000) as x from customers;
-- duckdb: select id, make_timestamp(id * 100000000 * 1000000) as x from customers;
select id, try_strptime(note, '%d/%m/%Y') as x, strptime('Mar 2026 01:05 PM', '%b %Y %I:%M %p') as y from customers;
select id, strftime('%Y-%m', day) as x, date(placed) as y from orders;
select id, julianday(shipped) - julianday(day) as x from orders;
-- duckdb: select id, shipped - day as x from orders;
select id, date(day, '-7 days') as x, date(day, '+' || items || ' days') as y from orders;
-- duckdb: select id, day - 7 as x, day + cast(items as integer) as y from orders;
select id from orders where day between '2026-01-01' and '2026-01-31';
select id, seen <= '2026-03-01' as x, seen > joined as y from customers;
select id, seen <= '2026-03-01T10:00:00+00:00' as x, seen = '2026-03-01T10:00:00.250000Z' as y from customers;
select id, joined = '2026-03-01T00:00:00+00:00' as x, joined >= '2026-03-01T00:00:00.000000Z' as y from customers;
select id, seen = '2026-03-01T12:00:00+02:00' as x, seen < '2026-02-28T19:00:00-05:00' as y from customers;
-- duckdb: select id, seen = '2026-03-01 10:00:00' as x, seen < '2026-03-01' as y from customers;
select id from orders where date_trunc('month', day) = '2026-02-01';
select id, date_trunc('month', joined) = joined as x from customers;
select id from customers group by id having max(seen) >= '2026-03-01T10:00:00Z';

-- Strings
select id, lower(name) as x, upper(city) as y, lower(city) as z from customers;
select lower(city) as x, count(*) as n from customers group by 1;
select id, length(name) as x, len(city) as y, trim(name) as z, substr(name, 2, 3) as w from customers;
select id, split_part(email, '@', 2) as x, split_part(email, '.', -1) as y, split_part(name, '', 2) as z, split_part(email, '@', 0) as w from customers;
select id, starts_with(city, 'B') as x, ends_with(email, '.org') as y, contains(email, '%') as z, contains(name, '') as w from customers;
select id, lpad(zip, 4, '0') as x, rpad(name, 6, 'é-') as y, lpad(name, -1, ' ') as z from customers;
select id, left(name, 1) as x, right(city, 3) as y, left(city, -2) as z, right(name, -1) as w from customers;
select id, strpos(city, 'e') as x, instr(email, '@') as y, replace(note, ',', '.') as z from customers;
select id, repeat(zip, id - 2) as x, translate(city, 'Éér', 'Ee') as y from customers;
select id, city || '-' || zip as x, concat(city, zip) as y, concat_ws('/', city, email) as z from customers;
select id, regexp_matches(note, '^\d+$') as x, regexp_matches(city, '^é', 'i') as y, regexp_matches(email, '+', 'l') as z from customers;
select id, regexp_full_match(name, '\w+') as x, regexp_full_match(zip, '1|10') as y, regexp_matches(name, '\bvora') as z from customers;
select id, regexp_extract(email, '@(.+)\.(\w+)', 2) as x, regexp_extract(note, '[\d,]+') as y from customers;
select id, regexp_replace(name, '\s', '_') as x, regexp_replace(name, '[^\w]', '', 'g') as y, regexp_replace(email, '(.*)@(.*)', '\2$1\\\1') as z from customers;
select id, regexp_matches('10115 7', zip) as x from customers;

-- Subqueries
select id, (select count(*) from orders where customer = c.id) as x from customers c;
select id, (select sum(amount) from orders o where o.customer = c.id and status = 'paid' and placed < seen) as x from customers c;
select id, (select status from orders where orders.customer = c.id order by placed desc limit 1) as x from customers c;
select id from customers c where not exists (select 1 from orders as o where c.id = o.customer);
select id, exists (select 1 from orders where customer = c.id and amount > 20) as x from customers c;
select id from customers where id not in (select customer from orders);
select id, (select avg(price) from orders p where p.customer = o.customer and p.day < o.day) as x from orders o;
select id, (select count(*) from orders where day = c.seen) as x from customers c;
select id, (select count(*) from customers d where lower(d.city) = lower(c.city)) as x from customers c;
select c.id, price from customers c join orders o on o.customer = c.id where placed = (select max(placed) from orders where customer = c.id);
with paid as (select customer as buyer, price from orders where status = 'paid') select id, (select median(price) from paid where buyer = id) as x from customers;

-- DuckDB needs a cast to keep the time of a string, or the fraction of a default
select id, joined >= '2026-03-01 05:00:00' as x from customers;
-- duckdb: select id, joined >= timestamp '2026-03-01 05:00:00' as x from customers;
select id, lag(items, 1, 0.5) over (order by id) as x from orders;
-- duckdb: select id, lag(items::double, 1, 0.5) over (order by id) as x from orders;

-- expect: no surprise

-- Undefined results
select id, ln(items) as x from orders;
select id, sqrt(age) as x from customers;

-- Rounding errors and printed digits
select id, items * 0.1 + 0.2 > 0.3 as x from orders;
select id, id * 0.1 = 0.3 as x from orders;
select id, floor(id * 0.29) as x from orders;
select id, sum(id) * 0.1 > 0.3 as x from orders group by id;
select id, round(sum(id) * 1.005, 2) as x from orders group by id;
select id, cast(amount / 3 as text) as x from orders;
select id, cast(seen as text) as x from customers;
select id, concat(name, seen) as x from customers;

-- Arithmetic on dates
select id, shipped - day as x from orders;
select id, seen - joined as x from customers;
select id, day + 30 as x from orders;
select id, 1 + day as x from orders;
select id from orders where day > shipped - 5;
select customer, max(day) - min(day) as x from orders group by customer;
select id, day - lag(day) over (order by id) as x from orders;
select id, coalesce(shipped, day) - day as x from orders;
select id, (joined - born) / 365.25 as x from customers;
select id, date(seen) - joined as x from customers;
select id, last_day(day) - day as x from orders;
select id, (select max(day) from orders) - joined as x from customers;
with t(a, b) as (select day, shipped from orders) select avg(b - a) as x from t;
select d - 1 as x from (select joined as d from customers union select day from orders);
select id, case when gift then shipped else day end - day as x from (select * from orders);
select avg(placed) as x from orders;
select id, day + interval 1 month as x from orders;
select id, placed - interval '7 days' as x from orders;
select id, date '2026-04-01' - day as x from orders;
select id, '2026-04-01' - day as x from orders;
select id, extract(year from day) as x from orders;
select id, sum(price) over (order by day range between interval 7 days preceding and current row) as x from orders;
select id, sum(price) over (order by day range between 7 preceding and current row) as x from orders;
select id, count(*) over w as x from orders window w as (partition by customer order by date(placed) range 30 preceding);

-- Date functions and comparisons
select id, strftime(day, '%Y-%m') as x from orders;
select id, strftime('%b %y', day) as x from orders;
select id, strftime('%f', seen) as x from customers;
-- duckdb: select id, strftime('%S.%g', seen) as x from customers;
select id from orders where strftime('%m', day) = 1;
select id, strftime('%w', day) in (0, 6) as x from orders;
select id, date(day, '-1 week') as x from orders;
-- duckdb: select id, day - 7 as x from orders;
select id, date(day, items || ' weeks') as x from orders;
-- duckdb: select id, day + cast(7 * items as integer) as x from orders;
select id, date(day, 'start of week') as x from orders;
-- duckdb: select id, date_trunc('week', day) as x from orders;
select id, date(joined, '+1 month') as x from customers;
-- duckdb: select id, joined + interval 1 month as x from customers;
select id from customers where joined = '2026-3-1';
select id from orders where day < '2026/01/15';
select id from customers where date(seen) >= '2026-03-01 00:00:00';
select id, coalesce(seen, joined) > '2026-03-01' as x from customers;
select id, date_trunc('month', day) in ('2026-01-01', '2026-03-01') as x from orders;
select id, date_trunc('day', placed) between '2026-01-01' and '2026-01-31' as x from orders;
select id, case date_trunc('year', day) when '2026-01-01' then 1 else 0 end as x from orders;
select id, nullif(date_trunc('year', day), '2026-01-01') as x from orders;
select id from customers where date(seen) in (select date_trunc('month', day) from orders);
with m as (select date_trunc('month', day) as d from orders), c as (select id, date(seen) as d from customers) select id, count(*) as n from m join c using (d) group by id;
select count(*) as n from (select date(placed) from orders union select date_trunc('day', placed) from orders);

-- Casts
select id, cast(score as integer) as x from customers;
select id, cast(items / 3 as bigint) as x from orders;
select id, cast(price as decimal(10, 1)) as x from orders;
select id, cast(age as boolean) as x from customers;
select cast(note as boolean) as x from customers where id = 7;
select id, cast(active as text) as x from customers;
select id, cast(seen as date) as x from customers;
select id, cast(placed as time) as x from orders;
select id, cast(joined as timestamp) as x from customers;
select id, cast(zip as string) as x from customers;
select id, cast(zip as integer) as x from customers;
select cast('c4ca4238-a0b9-2382-0dcc-509a6f75849b' as uuid) as x;
select id, try_cast(note as integer) as x from customers;
select id, score::integer as x from customers;

-- Rounding
select id, round(score, -2) as x, round(age, -1) as y from customers;

-- Operators and mixed types
select id, score % 2 as x from customers;
select id, (items / 2) % 1 as x from orders;
select id, age // 10 as x from customers;
select id, age ^ 2 as x from customers;
select id, 'n' || age + 1 as x from customers;
select id, 'is ' || active as x from customers;
select id from customers where active = 'true';
select id from customers where zip = 7;
select id from customers where zip in (7, 2134);
select id from customers where age + 0 > '30';
select customer from orders group by customer having count(*) > '5';
select id from customers where id = 7 and note;
select id from customers where city like 'b%';
select id, status not like 'paid' as x from orders;
select id from customers where city ilike 'é%';
select id, max(age, score) as x from customers;
-- duckdb: select id, greatest(age, score) as x from customers;
select sum(serial * 100) as x from orders;
select id from customers union select items from orders intersect select customer from tickets;

-- The order of missing values
select id, score from customers order by score;
select id from customers order by score limit 3;
select id, rank() over (order by amount) as x from orders;
select id, lag(id) over (order by shipped, id) as x from orders;
select id, sum(price) over (order by shipped) as x from orders;
select string_agg(name, '|' order by seen) as x from customers;
select id, (select amount from orders where customer = c.id order by amount limit 1) as x from customers c;
select c.id from customers c left join orders on customer = c.id group by c.id order by min(price) limit 1;

-- Syntax that SQLite lacks
select id from orders qualify row_number() over (partition by customer order by placed) = 1;
select status, count(*) as n from orders group by all;
select status, count(*) as n from orders group by rollup (status);
select * exclude (note) from customers;
select id, last_value(amount ignore nulls) over (order by id) as x from orders;
select percentile_cont(0.5) within group (order by price) as x from orders;
select c.id, price from customers c asof join orders on customer = c.id and seen >= placed;
select name, price from customers asof join orders on seen >= placed;
select name from customers anti join orders on age = items;
select name from customers semi join orders on age = items;
select id, email[1] from customers;

-- expect: objection
select customer, status, sum(amount) as x from orders group by customer;
select name, count(*) as n from customers;
select id, (select amount from orders where customer = c.id) as x from customers c;
select sum(day) as x from orders;
select stddev(day) as x from orders;
select id, day * 2 as x from orders;
select id, abs(joined) as x from customers;
select id from orders where day > 2025;
select id from orders where day > '01/15/2026';
select id, cast(day as integer) as x from orders;
select id, coalesce(shipped, 0) as x from orders;
select avg(note) as x from customers;
select id, note + 1 as x from customers;
select id, name + city as x from customers;
select id, cast(note as double) as x from customers;
select id from customers where zip > 8;
select id, date(note) as x from customers;
select id, date(age) as x from customers;
select id, year(age) as x from customers;
select id, date_trunc('fortnight', day) as x from orders;
select id, date_diff(day, shipped, 'day') as x from orders;
select id, make_date(2026, 2, id) as x from orders;
select id, strptime(note, '%d/%m/%Y') as x from customers;
select id, greatest(age, name) as x from customers;
select id, serial * serial as x from orders;
select quantile_cont(price, 90) as x from orders;
select id, regexp_matches(name, '(') as x from customers;
select id, "nmae" as x from customers;
