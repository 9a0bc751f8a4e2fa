<?php

declare(strict_types=1);

namespace Vtq\Laravel;

use Illuminate\Database\Schema\PostgresSchemaState;

/**
 * Dumps a schema without vtq, whose tables are unusable without their rows. `migrate` installs vtq instead.
 *
 * @internal
 */
final class SchemaDump extends PostgresSchemaState
{
    protected function baseDumpCommand(): string
    {
        return parent::baseDumpCommand() . ' --exclude-schema=vtq';
    }
}
