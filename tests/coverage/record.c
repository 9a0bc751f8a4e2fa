/*
 * A PL/pgSQL plugin that appends each successful dynamic statement to the file REACHED.
 *
 * The profiler of plpgsql_check does not serve: it evaluates a statement's text again afterwards, which fails once the
 * statement has dropped a table that the text names.
 */
#include "postgres.h"

#include "catalog/pg_proc.h"
#include "common/hashfn.h"
#include "plpgsql.h"
#include "utils/builtins.h"
#include "utils/syscache.h"

PG_MODULE_MAGIC;

static FILE *reached;

static bool is_dynamic(const PLpgSQL_stmt *statement)
{
    switch (statement->cmd_type) {
    case PLPGSQL_STMT_DYNEXECUTE:
    case PLPGSQL_STMT_DYNFORS:
        return true;
    case PLPGSQL_STMT_RETURN_QUERY:
        return ((const PLpgSQL_stmt_return_query *) statement)->dynquery != NULL;
    case PLPGSQL_STMT_OPEN:
        return ((const PLpgSQL_stmt_open *) statement)->dynquery != NULL;
    default:
        return false;
    }
}

/* A function is identified by the hashtext of its body, so a different version from an earlier release does not count. */
static void record(PLpgSQL_execstate *state, PLpgSQL_stmt *statement)
{
    if (!is_dynamic(statement))
        return;

    HeapTuple function = SearchSysCache1(PROCOID, ObjectIdGetDatum(state->func->fn_oid));
    if (!HeapTupleIsValid(function))
        return;

    char *body = TextDatumGetCString(SysCacheGetAttrNotNull(PROCOID, function, Anum_pg_proc_prosrc));
    fprintf(reached, "%d|%d\n", (int) hash_bytes((unsigned char *) body, strlen(body)), statement->lineno);
    fflush(reached);
    pfree(body);
    ReleaseSysCache(function);
}

void _PG_init(void)
{
    static PLpgSQL_plugin plugin = {.stmt_end = record};

    reached = fopen(REACHED, "a");
    if (reached == NULL)
        elog(ERROR, "cannot open %s: %m", REACHED);
    *find_rendezvous_variable("PLpgSQL_plugin") = &plugin;
}
