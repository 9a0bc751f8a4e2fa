<?php

declare(strict_types=1);

namespace Vtq\Laravel\Tests\Jobs;

use Illuminate\Contracts\Cache\Repository;
use Illuminate\Contracts\Queue\ShouldBeUnique;
use Illuminate\Contracts\Queue\ShouldQueue;
use Illuminate\Support\Facades\Cache;
use Vtq\Laravel\Tests\Support\Notes;

/** Also serves as a unique job without the trait Queueable. */
final class UniqueListener implements ShouldBeUnique, ShouldQueue
{
    public function uniqueVia(): Repository
    {
        return Cache::store('file');
    }

    public function handle(): void
    {
        Notes::add('heard');
    }
}
