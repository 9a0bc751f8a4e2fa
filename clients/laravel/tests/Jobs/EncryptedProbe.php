<?php

declare(strict_types=1);

namespace Vtq\Laravel\Tests\Jobs;

use Illuminate\Contracts\Queue\ShouldBeEncrypted;

final class EncryptedProbe extends UniqueProbe implements ShouldBeEncrypted
{
}
