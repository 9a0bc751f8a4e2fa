<?php

declare(strict_types=1);

namespace Vtq\Laravel\Tests\Jobs;

use Illuminate\Contracts\Cache\Repository;
use Illuminate\Contracts\Queue\ShouldBeUnique;
use Illuminate\Support\Facades\Cache;

class UniqueProbe extends Probe implements ShouldBeUnique
{
    public string $uniqueId = '';

    /** Like Redis, this store takes no part in the database's transactions. */
    public function uniqueVia(): Repository
    {
        return Cache::store('file');
    }
}
