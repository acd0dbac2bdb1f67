"""The expressions that are compared with Flink. Each gets every combination of its columns' values."""

import re
from itertools import product

# Each column is also NULL. Those with short lists are second and third arguments.
COLUMNS: dict[str, tuple[str, list[object]]] = {
    "b": ("BOOLEAN", [True, False]),
    "b2": ("BOOLEAN", [True, False]),
    "ti": ("TINYINT", [7, -128, 127]),
    "si": ("SMALLINT", [15, -300, 32767]),
    "i": ("INT", [0, 1, -7, 65, 250, 2**31 - 1, -2**31]),
    "n": ("INT", [0, 1, 2, -1, -4, 20]),
    "m": ("INT", [0, 2, -1, 9]),
    "l": ("BIGINT", [0, -25, 1767539045, 1767539045678, 2**63 - 1, -2**63]),
    "f": ("FLOAT", [0.1, -2.5, 30, 3e38, "NaN"]),
    "d": ("DOUBLE", [0, "-0.0", 0.1, 1.005, -2.5, 20, 12345678.9, 1e-5, 1e300, "NaN", "Infinity", "-Infinity"]),
    "d2": ("DOUBLE", [0, 2, -0.5, "NaN"]),
    "p": ("DECIMAL(10, 2)", ["0", "19.99", "-2.50", "0.05", "99999999.99"]),
    "q": ("DECIMAL(38, 18)", ["3", "-0.000000000000000015", "99999999999999999999.5"]),
    "s": ("STRING", ["", "a", "plant/line-4/Temp", " a b\t ", "Größe😀é", "a.a//a_%\\\n"]),
    "s2": ("STRING", ["", "a", "/", "a ", "é"]),
    "num": ("STRING", ["", "0", "1", "-7", "+3", " 42 ", "21.5", "-.555", "5.", "1e3", "300", "99999999999", "NaN",
                       "-Infinity", "inf", "1.5f", "0x1F", "1,5", "TRUE", "f", "yes", "on", "-", "."]),
    "tx": ("STRING", ["", "2026-01-04", "2026-01-04 15", "2026-01-04 15:04", "2026-01-04 15:04:05",
                      "2026-01-04 15:04:05.6", "2026-01-04 15:04:05.678912", "2026-01-04T15:04:05",
                      "2026-01-04T15:04:05.678Z", "2026-01-04T15:04:05+02:00", "2026-1-4 5:04:05",
                      "2026-02-30 00:00:00", "2026-13-01 00:00:00", "2026-01-04 24:00:00", "2026-03-29 02:30:00",
                      "2026-10-25 02:30:00", "1969-12-31 23:59:59", " 2026-01-04 ", "2026-01", "2026", "20260104",
                      "04/Jan/26 03:04 PM", "15:04:05", "soon"]),
    "tz": ("STRING", ["Europe/Berlin", "GMT+05:30", "+02:00", "PST", "Nowhere"]),
    "re": ("STRING", ["", "a", "^(\\w+)/(x)?", "\\d+|\\s", "[^\\w]", ".$", "(?i)\\bTEMP", "a*", "(", "a(?=n)"]),
    "pat": ("STRING", ["", "%", "_", "a%", "%/T_mp", "%\\_%", "%\\_", "Größe_é", "a.%"]),
    "js": ("STRING", ["", "{", "null", "7", '"x"', "[1, [2]]", "{}",
                      '{"t": 21.50, "a": [1, {"b": "é\\n"}, 2], "pm2.5": 3, "o": {"z": 1.0, "y": null}}',
                      '{"t": 4, "a": []}', '{"t": "5"}', '{"t": true}', '{"t": null}', '{"t": 1e3}',
                      '{"t": 0.00000012}', '{"t": 12345678901234567890}']),
    "dt": ("DATE", ["2026-01-04", "2024-02-29", "2027-01-01", "1969-12-31", "0001-01-01", "9999-12-31"]),
    "ts": ("TIMESTAMP(3)", ["2026-01-04 15:04:05.678", "2024-01-31 00:00:00", "2027-01-01 00:00:00",
                            "1969-12-31 23:59:59.5", "0001-01-01 00:00:00", "9999-12-31 23:59:59.999"]),
    "ts2": ("TIMESTAMP(3)", ["2026-01-04 15:04:05.678", "2024-02-29 12:00:00"]),
    "a": ("ARRAY<INT>", [[], [2], [3, None, 2, 3, -1], [None]]),
    "a2": ("ARRAY<INT>", [[], [2, 9, 2], [None, 3]]),
    "ad": ("ARRAY<DOUBLE>", [[2, "NaN", "-0.0", 0, "NaN"], [2, -0.5, None, 2], [0, "-0.0"]]),
    "sa": ("ARRAY<STRING>", [[], ["é", None, "a", "", "a"]]),
    "r": ("ROW<x INT, y STRING>", [{"x": 1, "y": "2"}, {}]),
}
# The groups of an aggregate, as indices into each column's values. They wrap around.
GROUPS = [[0], [2], [2, 2, 3], [0, 2, 3, 0], [2, 1], [10, 3], *([at, at + 1, at + 2] for at in range(1, 12))]

NUMBER = "«ti¦si¦i¦l¦f¦d¦p¦q»"
ANY = "«b¦ti¦si¦i¦l¦f¦d¦p¦q¦num¦dt¦ts¦a¦r»"
TYPE = "«BOOLEAN¦TINYINT¦SMALLINT¦INT¦BIGINT¦FLOAT¦DOUBLE¦DECIMAL(6, 2)¦STRING¦DATE¦TIMESTAMP(3)»"
ARITHMETIC = "«+¦-¦*¦/¦%»"
COMPARISON = "«=¦<>¦<¦<=¦>¦>=¦IS DISTINCT FROM¦IS NOT DISTINCT FROM»"
UNIT = "«SECOND¦MINUTE¦HOUR¦DAY¦WEEK¦MONTH¦QUARTER¦YEAR»"
PARSED = """'«yyyy-MM-dd¦yyyy-MM-dd HH¦yyyy-MM-dd HH:mm:ss¦yyyy-MM-dd''T''HH:mm:ss.SSS''Z''¦\
yyyy-MM-dd''T''HH:mm:ssXXX¦yyyyMMdd¦dd/MMM/yy hh:mm a¦HH:mm:ss¦yyyy-M-d h:mm:ss»'"""

# «a¦b» stands for each alternative.
SCALARS = rf"""
«1¦-2147483648¦3000000000¦0.9¦-0.050¦100.0¦1e2¦0.1 + 0.2¦7 / 2¦1 / 3.0¦'it''s'¦DATE '2026-01-04'»
TIMESTAMP '2026-01-04 15:04:05.678'
«'a\n'¦U&'\00e9'¦CAST(x'41' AS STRING)¦.5¦5.¦007¦-(-2.5)»
«1 + m * 2 - 7 / 2 % 3¦NOT b = b2¦b OR b2 AND NOT b¦m = 2 IS NULL¦s2 || 'a' LIKE 'a%'¦m IS DISTINCT FROM 2 AND b»
«m BETWEEN SYMMETRIC 9 AND 1¦(ts, ts2) OVERLAPS (ts2, ts2)¦(m, s2) IN ((2, 'a'))¦m > ALL (0, 1)¦js IS JSON¦m != 2»
{ANY}
CAST({ANY} AS {TYPE})
TRY_CAST(num AS {TYPE})
TRY_CAST(«l¦d¦q» AS «INT¦DECIMAL(6, 2)»)
«CAST¦TRY_CAST»(tx AS «DATE¦TIMESTAMP(3)»)
CAST(«s¦i» AS «VARCHAR¦VARCHAR(3)¦CHAR(3)¦CHAR»)
CAST(p AS «DECIMAL¦NUMERIC(5)¦INTEGER¦REAL¦DOUBLE PRECISION»)
CAST(ts AS «TIMESTAMP¦TIMESTAMP(0)¦TIMESTAMP_LTZ(3)¦TIME»)
CAST(«CAST(s AS BYTES)¦p * 1.5¦CAST(ts AS TIMESTAMP)¦TIMESTAMP '2026-01-04 15:04:05'¦sa¦NULL» AS STRING)
CAST(a AS ARRAY<«STRING¦DOUBLE»>)
CAST(«r¦ROW(i, s2)» AS ROW<y DOUBLE, z STRING>)
CAST(p * 100.0 AS INT)
{NUMBER} {ARITHMETIC} «m¦p¦2¦0.908»
«i¦f¦d¦p» {ARITHMETIC} d2
ti {ARITHMETIC} «ti¦si¦l¦f»
q {ARITHMETIC} q
num {ARITHMETIC} «2¦1.5¦d2»
«d * 0¦d - d¦i / i¦p * 1¦d / 1¦i % 1¦i + NULL¦+d»
-{NUMBER}
d {COMPARISON} «d2¦d¦0»
«i¦p» {COMPARISON} m
s {COMPARISON} s2
«l¦f¦d¦p¦q¦num» «=¦>» «30¦0.1¦p¦f¦'1'»
«ts¦dt» «=¦>» «ts2¦'2026-01-04'¦'2026-01-04 15:04:05.678'¦1»
num > «21¦21.4¦-0.6¦-0.5551»
NOT («d > 30¦d = d2¦d < d2 OR b¦d BETWEEN 0 AND 30¦d IN (1, 20)»)
«d > 0 AND d < 30¦d < 0 OR d > 30¦d NOT BETWEEN 1 AND 30¦d / d2 > 0.5¦d2 + f¦f = d¦i = CAST(i - 1 AS FLOAT)»
«f > d¦d = f¦d < f¦f = 1e-1¦f > 1e-1¦num >= 21.50¦num < -0.56¦num <= -0.56¦-0.6 < num¦num > -1»
b «=¦<¦AND¦OR» b2
«b = 'true'¦b = 1¦a = a2¦a < a2¦r = r¦NOT b¦i = NULL¦i > NULL»
b IS «¦NOT »«TRUE¦FALSE¦UNKNOWN¦NULL»
«d¦s¦a¦r» IS «¦NOT »NULL
«i¦d¦p¦num» «¦NOT »BETWEEN «0 AND 19.99¦m AND 65»
«i¦f¦d¦p» «¦NOT »IN («0, 20, 65, 1¦0.1, 19.99¦1, NULL¦m, 1»)
s «¦NOT »IN ('a', '', 'other')
s «LIKE¦NOT LIKE¦SIMILAR TO» pat
s «LIKE¦SIMILAR TO¦NOT SIMILAR TO» «'%a%'¦'p.a%'¦'_'¦'%\_%'¦'%!_%' ESCAPE '!'¦'(a|p)[a-z]*%'»
s || «s2¦i¦d2¦ts2¦b»
a || a2
CASE WHEN b THEN «i¦f¦p¦'on'» ELSE «m¦0.5¦d2¦'off'¦NULL» END
CASE «i¦d¦p» WHEN 0 THEN 'zero' WHEN d2 THEN 'same' END
CASE WHEN m <> 0 THEN i / m END
IF(b, «i, m¦i, 0.5¦p, d2¦f, d2¦f, 0.5¦'on', 'off'¦s, s2¦ts, ts2»)
«COALESCE¦IFNULL¦NULLIF¦GREATEST¦LEAST»(«i, m¦l, 7¦d, d2¦d, 0.5¦p, 0¦i, 0.5¦f, m¦f, d2¦f, 0.5¦q, p¦s, s2¦ts, ts2¦s2, m»)
«COALESCE¦GREATEST»(m, n, 1)
«ABS¦SIGN¦FLOOR¦CEIL¦ROUND¦TRUNCATE»({NUMBER})
«ROUND¦TRUNCATE»(«i¦l¦f¦d¦p¦q», «2¦1¦-1¦m»)
«SQRT¦EXP¦LN¦LOG¦LOG2¦LOG10¦SIN¦COS¦TAN¦COT¦ASIN¦ACOS¦ATAN¦SINH¦COSH¦TANH¦DEGREES¦RADIANS»(«i¦f¦d¦p»)
«POWER¦LOG¦ATAN2¦MOD»(«i, m¦d, d2¦p, 2¦l, 7¦m, d¦l, p¦n, d2»)
«PI()¦E()¦CEILING(d)¦ABS(num)¦SQRT(num)¦RAND() < 1¦RAND(1)¦CHAR_LENGTH(UUID())¦ASCII(s2)»
«UPPER¦LOWER¦INITCAP¦CHAR_LENGTH¦CHARACTER_LENGTH¦ASCII¦REVERSE¦TRIM¦LTRIM¦RTRIM¦BTRIM¦MD5»(«s¦d2»)
«LTRIM¦RTRIM¦BTRIM¦CONCAT¦INSTR»(s, s2)
TRIM(«BOTH¦LEADING¦TRAILING» «s2¦'a'» FROM s)
«POSITION(s2 IN s)¦LOCATE(s2, s)¦CHR(i)¦CHR(l)¦CONCAT(s2, m, d2)¦CONCAT_WS(s2, s, 'x', s)¦CONCAT_WS('-', m, d2)»
«SUBSTRING¦SUBSTR¦LEFT¦RIGHT¦REPEAT»(s, n)
«SUBSTRING(s, n, m)¦SUBSTR(s, i, i)¦SUBSTRING(s FROM 2 FOR m)¦SUBSTRING(s, l)»
«LPAD¦RPAD»(s, m, s2)
«REPLACE¦TRANSLATE»(s, s2, «'xy'¦s2»)
OVERLAY(s PLACING 'xy' FROM n«¦ FOR m»)
SPLIT_INDEX(s, «s2¦47», m)
«REGEXP¦REGEXP_EXTRACT¦REGEXP_COUNT¦REGEXP_INSTR»(s, re)
REGEXP_EXTRACT(s, '«\p{{Alpha}}+¦\p{{Lower}}+¦\p{{Punct}}+¦\p{{L}}+¦(?i)É¦[a-z&&[^p]]+¦\Qa.a\E¦[\w-]+¦\w++t¦\v¦[+--]¦Gr\b»')
REGEXP_EXTRACT(s, '^(\w+)/(x)?', n)
REGEXP_REPLACE(s, «re, '-'¦'(a)', '<$1\>'¦'a', s2»)
«ENCODE(s, 'UTF-8')¦DECODE(CAST(s AS BYTES), 'UTF-8')»
EXTRACT({UNIT} FROM «ts¦dt»)
EXTRACT(«DOW¦ISODOW¦DOY¦ISOYEAR¦EPOCH¦MILLISECOND¦MICROSECOND¦NANOSECOND¦DECADE¦CENTURY» FROM ts)
«YEAR¦QUARTER¦MONTH¦WEEK¦DAYOFYEAR¦DAYOFMONTH¦DAYOFWEEK¦HOUR¦MINUTE¦SECOND»(«ts¦dt»)
«FLOOR¦CEIL»(ts TO {UNIT})
FLOOR(dt TO «MONTH¦DAY»)
TIMESTAMPADD({UNIT}, «m, ts¦1, dt»)
TIMESTAMPDIFF({UNIT}, «ts, ts2¦dt, DATE '2025-02-28'»)
«ts¦dt» «+¦-» INTERVAL «'1.5' SECOND¦'25' HOUR¦'1' DAY¦'1' MONTH¦'1' YEAR¦'100' DAY(3)¦'1:30' HOUR TO MINUTE»
ts + «INTERVAL '-90' MINUTE¦INTERVAL '2' WEEK¦INTERVAL '1' QUARTER¦-INTERVAL '1' HOUR¦INTERVAL '10' SECONDS»
«ts - ts2¦dt - dt¦dt + 1¦ts + m * INTERVAL '1' MINUTE¦INTERVAL '1' DAY + ts»
DATE_FORMAT(ts, '«yyyy-MM-dd''T''HH:mm:ss.SSS¦yy M d H h m s a¦EEE EEEE MMM MMMM hh:mm:00 %¦XXX¦YYYY ww¦DDD»')
DATE_FORMAT(«tx¦dt», 'yyyy/MM/dd')
«TO_TIMESTAMP¦TO_DATE¦UNIX_TIMESTAMP¦TO_TIMESTAMP_LTZ»(tx)
«TO_TIMESTAMP¦TO_DATE¦UNIX_TIMESTAMP»(tx, {PARSED})
«TO_TIMESTAMP(l)¦TO_DATE(ts)¦UNIX_TIMESTAMP(CAST(ts AS STRING))¦TO_TIMESTAMP(FROM_UNIXTIME(i))»
TO_TIMESTAMP_LTZ(«i¦l¦d¦p»«¦, 0¦, 3¦, 6»)
FROM_UNIXTIME(«i¦l¦d2¦i, 'yyyy/MM/dd HH XXX'»)
CONVERT_TZ(«tx, 'Europe/Berlin', 'America/New_York'¦'2026-07-01 12:00:00', 'UTC', tz»)
«CURRENT_TIMESTAMP¦NOW()¦LOCALTIMESTAMP¦CURRENT_ROW_TIMESTAMP()» > TIMESTAMP '2020-01-01 00:00:00'
CURRENT_DATE > DATE '2020-01-01'
«CURRENT_TIME¦LOCALTIME¦PROCTIME()» IS NULL
UNIX_TIMESTAMP() BETWEEN 1600000000 AND 9000000000
«JSON_VALUE¦JSON_QUERY¦JSON_EXISTS»(js, '«$¦$.t¦lax $.t¦strict $.t¦$.a¦$.a[1].b¦$.a[-1]¦$[1]¦$.o¦$[''pm2.5'']¦$.a[*]¦$..b»')
JSON_VALUE(js, '$.t' RETURNING «INTEGER¦DOUBLE¦BOOLEAN¦STRING¦BIGINT»)
JSON_VALUE(js, '«¦lax »$.«t¦a»' «DEFAULT 'e' ON EMPTY DEFAULT 'x' ON ERROR¦ERROR ON ERROR¦NULL ON EMPTY»)
JSON_VALUE(js, '$.t') > 3
JSON_QUERY(js, '$.t' WITH ARRAY WRAPPER)
JSON_OBJECT('k' VALUE «b¦l¦f¦d¦p¦q¦s¦dt¦ts¦a¦r¦1.50»)
JSON_OBJECT(«¦KEY 'z' VALUE m, KEY 'k' VALUE s2¦'z': m, 'z': 1¦'k' VALUE m ABSENT ON NULL¦s2 VALUE 1»)
JSON_OBJECT('k' VALUE «JSON_OBJECT('z' VALUE m NULL ON NULL)¦JSON_QUERY(js, '$.a')»)
«a[n]¦a[1]¦sa[3]¦r.x¦ARRAY[m, 1]¦ARRAY[m, 0.5]¦ARRAY[d2, 0.5]¦ARRAY[f, d2]¦ARRAY['a', 'bc']¦ROW(m, s2)¦(m, 0.5)»
«CARDINALITY¦ARRAY_DISTINCT¦ARRAY_MAX¦ARRAY_MIN¦ARRAY_REVERSE¦ARRAY_SORT»(«a¦ad¦sa»)
«ARRAY_APPEND¦ARRAY_PREPEND¦ARRAY_CONTAINS¦ARRAY_POSITION¦ARRAY_REMOVE»(«a, m¦ad, d2¦sa, s2¦a, 2»)
«ARRAY_CONCAT¦ARRAY_EXCEPT¦ARRAY_INTERSECT¦ARRAY_UNION»(a, a2)
«ARRAY_JOIN(sa, s2)¦ARRAY_JOIN(sa, '-', s2)¦ARRAY_SLICE(a, n, m)¦ARRAY_SORT(a, b)¦CARDINALITY(ARRAY[a, a2])¦FLATTEN(r)»
«MAP_KEYS¦MAP_VALUES¦MAP_ENTRIES»(MAP['k', m])
"""

AGGREGATES = f"""
«SUM¦AVG¦MIN¦MAX»({NUMBER})
«MIN¦MAX»(«b¦s¦dt¦ts»)
«FIRST_VALUE¦LAST_VALUE¦COUNT»(«b¦i¦d¦p¦s¦ts»)
COUNT(«*¦1¦DISTINCT i¦DISTINCT d¦DISTINCT s»)
«SUM¦AVG»(«DISTINCT n¦n * 0.5¦1»)
«COUNT¦AVG¦LAST_VALUE»(n) FILTER (WHERE b)
«STDDEV¦STDDEV_POP¦STDDEV_SAMP¦VARIANCE¦VAR_POP¦VAR_SAMP»(«n¦d2¦p¦CAST(n AS DOUBLE)»)
LISTAGG(«s¦s, '; '¦DISTINCT s»)
ARRAY_AGG(«n¦s¦DISTINCT n¦n IGNORE NULLS»)
«ROUND(AVG(p), 1)¦SUM(n) / COUNT(*)¦100.0 * COUNT(n) / COUNT(*)¦GROUPING(g)»
"""


def expand(templates: str) -> list[str]:
    expressions = []
    for line in templates.strip().splitlines():
        expressions += map("".join, product(*(part.split("¦") for part in re.split("[«»]", line))))
    return list(dict.fromkeys(expressions))


def values(column: str) -> list[object]:
    return [None, *COLUMNS[column][1]]


def columns(expression: str) -> list[str]:
    words = re.findall(r"\w+", re.sub("'[^']*'", "", expression))
    return [word for word in dict.fromkeys(words) if word in COLUMNS]
