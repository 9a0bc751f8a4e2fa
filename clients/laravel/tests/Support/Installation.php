<?php

declare(strict_types=1);

namespace Vtq\Laravel\Tests\Support;

use Illuminate\Support\Facades\File;
use PHPUnit\Framework\TestCase;
use Symfony\Component\Process\Process;

/** Runs the application's own artisan, without the tests' settings, on a new database. */
abstract class Installation extends TestCase
{
    protected const WORK = 'php artisan queue:work --stop-when-empty --sleep=0 --quiet';

    protected string $database;

    /** @var array<string, string|null> the earlier contents of each changed file */
    private array $originals = [];

    protected function setUp(): void
    {
        $this->createDatabase();
    }

    protected function tearDown(): void
    {
        foreach ($this->originals as $path => $contents) {
            $contents === null ? File::delete($path) : File::put($path, $contents);
        }
    }

    /** Replaces a file of the application until the test ends. */
    protected function write(string $file, string $contents): void
    {
        $path = base_path($file);
        $this->originals += [$path => File::exists($path) ? File::get($path) : null];
        File::put($path, $contents);
    }

    /** @param array<string, array<string, mixed>> $connections Laravel adds its default ones */
    protected function configureConnections(string $file, array $connections): void
    {
        $this->write("config/$file.php", '<?php return ' . var_export(['connections' => $connections], true) . ';');
    }

    protected function addCommand(string $name, string $code): void
    {
        $routes = File::get(base_path('routes/console.php'));
        $this->write('routes/console.php', "$routes\nArtisan::command('$name', function () { $code });");
    }

    protected function createDatabase(): void
    {
        $this->database = uniqid('app_');
        $this->shell('createdb');
    }

    protected function sql(string $statement): string
    {
        return trim($this->shell('psql -XAtc ' . escapeshellarg($statement)));
    }

    protected function shell(string $command): string
    {
        $variables = ['DB_DATABASE' => $this->database, 'PGDATABASE' => $this->database, 'DB_PORT' => getenv('PGPORT')];

        return Process::fromShellCommandline($command, base_path(), $variables, timeout: 120)->mustRun()->getOutput();
    }
}
