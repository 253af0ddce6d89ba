/* The one planner function of PostgreSQL 17 that pg_hint_plan 1.7 calls and 16 lacks. */
#include "postgres.h"

#if PG_VERSION_NUM < 170000
#include "nodes/pathnodes.h"

/* Describes a plain inner join, for which the planner keeps no SpecialJoinInfo. */
static inline void
init_dummy_sjinfo(SpecialJoinInfo *join, Relids left, Relids right)
{
	*join = (SpecialJoinInfo) {.type = T_SpecialJoinInfo, .jointype = JOIN_INNER};
	join->min_lefthand = join->syn_lefthand = left;
	join->min_righthand = join->syn_righthand = right;
}
#endif
